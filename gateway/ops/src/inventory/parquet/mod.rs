//! A Parquet writer for flat tables: one row group of optional columns, in plain encoding with Snappy. No I/O.
//!
//! The `parquet` crate would add 10 MB to the binary. Source: the Parquet format specification; the field ids and
//! constants are those of its `parquet.thrift`.

mod thrift;

use std::io;

use self::thrift::ThriftValue::{self, Binary, I32, I64, List, Struct};

const MAGIC: &[u8] = b"PAR1";
const CREATED_BY: &str = concat!("cairn version ", env!("CARGO_PKG_VERSION"));
/// Readers hold a whole page in memory.
const ROWS_PER_PAGE: usize = 1_000;

const FORMAT_VERSION: i32 = 1;
const TYPE_BOOLEAN: i32 = 0;
const TYPE_INT64: i32 = 2;
const TYPE_BYTE_ARRAY: i32 = 6;
const CONVERTED_TYPE_UTF8: i32 = 0;
const CONVERTED_TYPE_TIMESTAMP_MILLIS: i32 = 9;
const REPETITION_OPTIONAL: i32 = 1;
const ENCODING_PLAIN: i32 = 0;
const ENCODING_RLE: i32 = 3;
const CODEC_SNAPPY: i32 = 1;
const PAGE_TYPE_DATA: i32 = 0;

#[derive(Clone, Copy)]
pub(super) enum ColumnType {
    Text,
    Boolean,
    Int64,
    TimestampMillis,
}

impl ColumnType {
    fn physical_type(self) -> i32 {
        match self {
            Self::Text => TYPE_BYTE_ARRAY,
            Self::Boolean => TYPE_BOOLEAN,
            Self::Int64 | Self::TimestampMillis => TYPE_INT64,
        }
    }

    fn converted_type(self) -> Option<i32> {
        match self {
            Self::Text => Some(CONVERTED_TYPE_UTF8),
            Self::TimestampMillis => Some(CONVERTED_TYPE_TIMESTAMP_MILLIS),
            Self::Boolean | Self::Int64 => None,
        }
    }
}

/// A value that is not null. Values of one variant are ordered as Parquet's statistics require.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CellValue {
    Text(String),
    Boolean(bool),
    Int64(i64),
}

impl CellValue {
    fn to_statistics_bytes(&self) -> Vec<u8> {
        match self {
            Self::Text(text) => text.as_bytes().to_vec(),
            Self::Boolean(flag) => vec![u8::from(*flag)],
            Self::Int64(number) => number.to_le_bytes().to_vec(),
        }
    }
}

/// Builds a file column by column.
pub(super) struct ParquetWriter {
    file: Vec<u8>,
    row_count: usize,
    columns: Vec<WrittenColumn>,
}

/// The facts about a column that the footer records.
struct WrittenColumn {
    name: String,
    column_type: ColumnType,
    offset: usize,
    compressed_len: usize,
    uncompressed_len: usize,
    null_count: usize,
    /// `None` if all values are null.
    min_and_max: Option<[Vec<u8>; 2]>,
}

impl ParquetWriter {
    pub(super) fn new(row_count: usize) -> Self {
        Self { file: MAGIC.to_vec(), row_count, columns: Vec::new() }
    }

    /// Appends a column. `cells` has one entry for each row, in the variant that belongs to `column_type`.
    pub(super) fn write_column(
        &mut self,
        name: String,
        column_type: ColumnType,
        cells: &[Option<CellValue>],
    ) -> io::Result<()> {
        let offset = self.file.len();
        let mut uncompressed_len = 0;
        for page in cells.chunks(ROWS_PER_PAGE) {
            uncompressed_len += self.write_page(page)?;
        }
        let values = || cells.iter().flatten();
        let min_and_max = values().min().zip(values().max());
        self.columns.push(WrittenColumn {
            name,
            column_type,
            offset,
            compressed_len: self.file.len() - offset,
            uncompressed_len,
            null_count: cells.len() - values().count(),
            min_and_max: min_and_max.map(|(min, max)| [min, max].map(CellValue::to_statistics_bytes)),
        });
        Ok(())
    }

    /// Appends a data page, and returns its length before compression, including its header.
    fn write_page(&mut self, cells: &[Option<CellValue>]) -> io::Result<usize> {
        let body = encode_page_body(cells)?;
        let compressed = snap::raw::Encoder::new().compress_vec(&body)?;
        let data_page_header = Struct(vec![
            (1, I32(to_i32(cells.len())?)),
            (2, I32(ENCODING_PLAIN)),
            (3, I32(ENCODING_RLE)), // of definition levels
            (4, I32(ENCODING_RLE)), // of repetition levels
        ]);
        let page_header = Struct(vec![
            (1, I32(PAGE_TYPE_DATA)),
            (2, I32(to_i32(body.len())?)),
            (3, I32(to_i32(compressed.len())?)),
            (5, data_page_header),
        ]);
        let header_offset = self.file.len();
        page_header.write_to(&mut self.file);
        let header_len = self.file.len() - header_offset;
        self.file.extend_from_slice(&compressed);
        Ok(header_len + body.len())
    }

    /// Appends the footer, and returns the file.
    pub(super) fn finish(self, schema_name: &str) -> io::Result<Vec<u8>> {
        let Self { mut file, row_count, columns } = self;
        let schema_root = Struct(vec![(4, Binary(schema_name.as_bytes())), (5, I32(to_i32(columns.len())?))]);
        let schema = [schema_root].into_iter().chain(columns.iter().map(WrittenColumn::schema_element));
        let row_group = Struct(vec![
            (1, List(columns.iter().map(|column| column.column_chunk(row_count)).collect())),
            (2, length_field(columns.iter().map(|column| column.uncompressed_len).sum())),
            (3, length_field(row_count)),
        ]);
        // Readers ignore statistics unless each column declares that it has the order of its type.
        let column_orders = columns.iter().map(|_| Struct(vec![(1, Struct(Vec::new()))]));
        let file_metadata = Struct(vec![
            (1, I32(FORMAT_VERSION)),
            (2, List(schema.collect())),
            (3, length_field(row_count)),
            (4, List(if row_count == 0 { Vec::new() } else { vec![row_group] })),
            (6, Binary(CREATED_BY.as_bytes())),
            (7, List(column_orders.collect())),
        ]);
        let footer_offset = file.len();
        file_metadata.write_to(&mut file);
        file.extend(to_i32(file.len() - footer_offset)?.to_le_bytes());
        file.extend(MAGIC);
        Ok(file)
    }
}

impl WrittenColumn {
    fn schema_element(&self) -> ThriftValue<'_> {
        let mut fields = vec![
            (1, I32(self.column_type.physical_type())),
            (3, I32(REPETITION_OPTIONAL)),
            (4, Binary(self.name.as_bytes())),
        ];
        fields.extend(self.column_type.converted_type().map(|converted_type| (6, I32(converted_type))));
        Struct(fields)
    }

    fn column_chunk(&self, row_count: usize) -> ThriftValue<'_> {
        let mut statistics = vec![(3, length_field(self.null_count))];
        if let Some([min, max]) = &self.min_and_max {
            statistics.extend([(5, Binary(max)), (6, Binary(min))]);
        }
        let column_metadata = Struct(vec![
            (1, I32(self.column_type.physical_type())),
            (2, List(vec![I32(ENCODING_PLAIN), I32(ENCODING_RLE)])),
            (3, List(vec![Binary(self.name.as_bytes())])),
            (4, I32(CODEC_SNAPPY)),
            (5, length_field(row_count)),
            (6, length_field(self.uncompressed_len)),
            (7, length_field(self.compressed_len)),
            (9, length_field(self.offset)),
            (12, Struct(statistics)),
        ]);
        // Field 2 is the offset of metadata outside the footer, which is 0 if there is none.
        Struct(vec![(2, I64(0)), (3, column_metadata)])
    }
}

/// Encodes the definition levels, which mark the cells that are not null, and then the values of those cells.
fn encode_page_body(cells: &[Option<CellValue>]) -> io::Result<Vec<u8>> {
    let packed_levels = pack_bits(cells.iter().map(Option::is_some));
    // One bit-packed run. Its header is the number of 8-value groups, followed by a set bit.
    let mut levels = Vec::new();
    thrift::write_varint((packed_levels.len() as u64) << 1 | 1, &mut levels);
    levels.extend(packed_levels);

    let mut body = to_i32(levels.len())?.to_le_bytes().to_vec();
    body.extend(levels);
    let mut flags = Vec::new();
    for value in cells.iter().flatten() {
        match value {
            CellValue::Text(text) => {
                body.extend(to_i32(text.len())?.to_le_bytes());
                body.extend_from_slice(text.as_bytes());
            }
            CellValue::Int64(number) => body.extend(number.to_le_bytes()),
            CellValue::Boolean(flag) => flags.push(*flag),
        }
    }
    body.extend(pack_bits(flags.into_iter()));
    Ok(body)
}

/// Packs bits into bytes, starting at the least significant bit.
fn pack_bits(bits: impl ExactSizeIterator<Item = bool>) -> Vec<u8> {
    let mut bytes = vec![0; bits.len().div_ceil(8)];
    for (index, bit) in bits.enumerate() {
        bytes[index / 8] |= u8::from(bit) << (index % 8);
    }
    bytes
}

fn to_i32(length: usize) -> io::Result<i32> {
    length.try_into().map_err(|_| io::Error::other(format!("a length of {length} does not fit in a Parquet header")))
}

/// The length of anything in memory fits in an `i64`.
fn length_field(length: usize) -> ThriftValue<'static> {
    I64(length as i64)
}
