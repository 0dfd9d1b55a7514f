//! File formats of inventory reports: CSV with gzip, or Parquet with Snappy. No I/O.

use std::io::{self, Write};
use std::sync::Arc;

use cairn_gateway_protocol::url_encoding::push_url_encoded;
use cairn_gateway_protocol::xml::format_iso_8601;
use flate2::write::GzEncoder;
use parquet::basic::Compression;
use parquet::data_type::{BoolType, ByteArrayType, DataType, Int64Type};
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::{SerializedColumnWriter, SerializedFileWriter};
use parquet::schema::parser::parse_message_type;

use super::columns::{CellExtractor, InventoryColumn, InventoryRow};

#[derive(Clone, Copy)]
pub enum InventoryFormat {
    Csv,
    Parquet,
}

impl InventoryFormat {
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Csv, Self::Parquet].into_iter().find(|format| format.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Csv => "CSV",
            Self::Parquet => "Parquet",
        }
    }

    pub fn extension(self) -> &'static str {
        match self {
            Self::Csv => "csv.gz",
            Self::Parquet => "parquet",
        }
    }

    /// Returns the `fileSchema` value for a report's `manifest.json`.
    pub fn file_schema(self, columns: &[&InventoryColumn]) -> String {
        match self {
            Self::Csv => columns.iter().map(|column| column.name).collect::<Vec<_>>().join(", "),
            Self::Parquet => {
                format!("message s3.inventory {{ {}}}", columns.iter().map(parquet_field).collect::<String>())
            }
        }
    }

    /// Encodes `rows` as one data file. This is CPU-intensive, so do not call it on an async worker.
    pub fn encode_rows(self, columns: &[&InventoryColumn], rows: &[InventoryRow]) -> io::Result<Vec<u8>> {
        match self {
            Self::Csv => encode_csv(columns, rows),
            Self::Parquet => encode_parquet(columns, rows).map_err(io::Error::other),
        }
    }
}

/// Writes CSV without a header. Text is URL-encoded, so it never contains a quote or a line break.
fn encode_csv(columns: &[&InventoryColumn], rows: &[InventoryRow]) -> io::Result<Vec<u8>> {
    let mut file = GzEncoder::new(Vec::new(), flate2::Compression::default());
    let mut line = String::new();
    for row in rows {
        line.clear();
        for column in columns {
            line.push_str(if line.is_empty() { "\"" } else { "\",\"" });
            match column.extractor {
                CellExtractor::Text(extract) => push_url_encoded(&mut line, &extract(row).unwrap_or_default()),
                CellExtractor::Flag(extract) => line.extend(extract(row).map(|flag| flag.to_string())),
                CellExtractor::Number(extract) => line.extend(extract(row).map(|number| number.to_string())),
                CellExtractor::Time(extract) => line.extend(extract(row).map(format_iso_8601)),
            }
        }
        writeln!(file, "{line}\"")?;
    }
    file.finish()
}

/// Returns a column's Parquet field declaration, named in snake case: `ETag` becomes `e_tag`.
fn parquet_field(column: &&InventoryColumn) -> String {
    let mut name = String::new();
    for letter in column.name.chars() {
        name.extend((letter.is_ascii_uppercase() && !name.is_empty()).then_some('_'));
        name.push(letter.to_ascii_lowercase());
    }
    match column.extractor {
        CellExtractor::Text(_) => format!("optional binary {name} (UTF8); "),
        CellExtractor::Flag(_) => format!("optional boolean {name}; "),
        CellExtractor::Number(_) => format!("optional int64 {name}; "),
        CellExtractor::Time(_) => format!("optional int64 {name} (TIMESTAMP_MILLIS); "),
    }
}

fn encode_parquet(columns: &[&InventoryColumn], rows: &[InventoryRow]) -> Result<Vec<u8>, ParquetError> {
    let schema = parse_message_type(&InventoryFormat::Parquet.file_schema(columns))?;
    let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
    let mut file = SerializedFileWriter::new(Vec::new(), Arc::new(schema), Arc::new(properties))?;
    let mut group = file.next_row_group()?;
    for column in columns {
        let Some(writer) = group.next_column()? else { break };
        match column.extractor {
            CellExtractor::Text(extract) => {
                write_parquet_column::<ByteArrayType>(writer, rows, &|row| Some(extract(row)?.into_bytes().into()))?
            }
            CellExtractor::Flag(extract) => write_parquet_column::<BoolType>(writer, rows, &extract)?,
            CellExtractor::Number(extract) | CellExtractor::Time(extract) => {
                write_parquet_column::<Int64Type>(writer, rows, &|row| extract(row)?.try_into().ok())?
            }
        }
    }
    group.close()?;
    file.into_inner()
}

fn write_parquet_column<T: DataType>(
    mut writer: SerializedColumnWriter<'_>,
    rows: &[InventoryRow],
    extract: &dyn Fn(&InventoryRow) -> Option<T::T>,
) -> Result<(), ParquetError> {
    let cells: Vec<_> = rows.iter().map(extract).collect();
    let definition_levels: Vec<i16> = cells.iter().map(|cell| cell.is_some().into()).collect();
    let values: Vec<_> = cells.into_iter().flatten().collect();
    writer.typed::<T>().write_batch(&values, Some(&definition_levels), None)?;
    writer.close()
}
