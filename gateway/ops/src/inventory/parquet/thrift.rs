//! A writer for the part of Thrift's compact protocol that Parquet's headers need.
//!
//! Source: Apache Thrift, "Thrift Compact protocol encoding".

/// A value of a struct's field or of a list.
pub(super) enum ThriftValue<'a> {
    I32(i32),
    I64(i64),
    Binary(&'a [u8]),
    /// Values of one type.
    List(Vec<ThriftValue<'a>>),
    /// Fields with their ids, which must ascend in steps of 1 to 15.
    Struct(Vec<(u8, ThriftValue<'a>)>),
}

/// A list of this length or more has its length after the header byte instead of in it.
const LONG_LIST_LEN: u8 = 15;
const STRUCT_TYPE_ID: u8 = 12;
const END_OF_STRUCT: u8 = 0;

impl ThriftValue<'_> {
    pub(super) fn write_to(&self, out: &mut Vec<u8>) {
        match self {
            Self::I32(number) => write_zigzag(i64::from(*number), out),
            Self::I64(number) => write_zigzag(*number, out),
            Self::Binary(bytes) => {
                write_varint(bytes.len() as u64, out);
                out.extend_from_slice(bytes);
            }
            Self::List(items) => {
                let short_len = items.len().min(LONG_LIST_LEN.into()) as u8;
                out.push(short_len << 4 | items.first().map_or(STRUCT_TYPE_ID, Self::type_id));
                if short_len == LONG_LIST_LEN {
                    write_varint(items.len() as u64, out);
                }
                items.iter().for_each(|item| item.write_to(out));
            }
            Self::Struct(fields) => {
                let mut previous_id = 0;
                for (id, value) in fields {
                    out.push((id - previous_id) << 4 | value.type_id());
                    value.write_to(out);
                    previous_id = *id;
                }
                out.push(END_OF_STRUCT);
            }
        }
    }

    fn type_id(&self) -> u8 {
        match self {
            Self::I32(_) => 5,
            Self::I64(_) => 6,
            Self::Binary(_) => 8,
            Self::List(_) => 9,
            Self::Struct(_) => STRUCT_TYPE_ID,
        }
    }
}

/// Writes an unsigned LEB128 number.
pub(super) fn write_varint(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn write_zigzag(number: i64, out: &mut Vec<u8>) {
    write_varint(((number << 1) ^ (number >> 63)).cast_unsigned(), out);
}

#[cfg(test)]
mod tests {
    use super::ThriftValue::{self, Binary, I32, I64, List, Struct};

    fn encode(value: &ThriftValue<'_>) -> Vec<u8> {
        let mut bytes = Vec::new();
        value.write_to(&mut bytes);
        bytes
    }

    #[test]
    fn a_nested_struct_counts_its_field_ids_from_zero() {
        let value = Struct(vec![(1, I32(-1)), (3, Struct(vec![(2, I64(64))])), (4, Binary(b"ab"))]);
        assert_eq!(encode(&value), [0x15, 1, 0x2c, 0x26, 0x80, 1, 0, 0x18, 2, b'a', b'b', 0]);
    }

    #[test]
    fn a_list_of_fifteen_has_its_length_after_the_header() {
        let list_of = |len| encode(&List((0..len).map(|_| I32(1)).collect()));
        assert_eq!(list_of(14)[..2], [0xe5, 2]);
        assert_eq!(list_of(15)[..3], [0xf5, 15, 2]);
    }
}
