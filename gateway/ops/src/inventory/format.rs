//! File formats of inventory reports: CSV with gzip, or Parquet with Snappy. No I/O.

use std::io::{self, Write};

use cairn_gateway_protocol::url_encoding::push_url_encoded;
use cairn_gateway_protocol::xml::format_iso_8601;
use flate2::write::GzEncoder;

use super::columns::{CellExtractor, InventoryColumn, InventoryRow};
use super::parquet::{CellValue, ColumnType, ParquetWriter};

const PARQUET_SCHEMA_NAME: &str = "s3.inventory";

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
                let fields: String = columns.iter().map(|column| parquet_field_declaration(column)).collect();
                format!("message {PARQUET_SCHEMA_NAME} {{ {fields}}}")
            }
        }
    }

    /// Encodes `rows` as one data file. This is CPU-intensive, so do not call it on an async worker.
    pub fn encode_rows(self, columns: &[&InventoryColumn], rows: &[InventoryRow]) -> io::Result<Vec<u8>> {
        match self {
            Self::Csv => encode_csv(columns, rows),
            Self::Parquet => encode_parquet(columns, rows),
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

/// Returns a column's name in snake case: `ETag` becomes `e_tag`.
fn parquet_field_name(column: &InventoryColumn) -> String {
    let mut name = String::new();
    for letter in column.name.chars() {
        name.extend((letter.is_ascii_uppercase() && !name.is_empty()).then_some('_'));
        name.push(letter.to_ascii_lowercase());
    }
    name
}

fn parquet_field_declaration(column: &InventoryColumn) -> String {
    let name = parquet_field_name(column);
    match column.extractor {
        CellExtractor::Text(_) => format!("optional binary {name} (UTF8); "),
        CellExtractor::Flag(_) => format!("optional boolean {name}; "),
        CellExtractor::Number(_) => format!("optional int64 {name}; "),
        CellExtractor::Time(_) => format!("optional int64 {name} (TIMESTAMP_MILLIS); "),
    }
}

fn encode_parquet(columns: &[&InventoryColumn], rows: &[InventoryRow]) -> io::Result<Vec<u8>> {
    let mut file = ParquetWriter::new(rows.len());
    for column in columns {
        let column_type = match column.extractor {
            CellExtractor::Text(_) => ColumnType::Text,
            CellExtractor::Flag(_) => ColumnType::Boolean,
            CellExtractor::Number(_) => ColumnType::Int64,
            CellExtractor::Time(_) => ColumnType::TimestampMillis,
        };
        let extract_cell = |row| match column.extractor {
            CellExtractor::Text(extract) => extract(row).map(CellValue::Text),
            CellExtractor::Flag(extract) => extract(row).map(CellValue::Boolean),
            CellExtractor::Number(extract) | CellExtractor::Time(extract) => {
                extract(row)?.try_into().ok().map(CellValue::Int64)
            }
        };
        let cells: Vec<_> = rows.iter().map(extract_cell).collect();
        file.write_column(parquet_field_name(column), column_type, &cells)?;
    }
    file.finish(PARQUET_SCHEMA_NAME)
}
