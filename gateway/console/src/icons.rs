//! Line icons, rendered as inline SVG on a grid of 24 by 24 units, and the choice of an icon for a file name.

use maud::{Markup, html};

/// An icon: the CSS class that sets its colour, and its path data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Icon(&'static str, &'static str);

/// Returns the path of a sheet of paper with a folded corner, followed by `$mark`.
macro_rules! sheet {
    ($mark:literal) => {
        concat!("M14 3H7a2 2 0 0 0-2 2v14a2 2 0 0 0 2 2h10a2 2 0 0 0 2-2V8zv5h5", $mark)
    };
}

/// Returns the path of a landscape frame, followed by `$mark`.
macro_rules! frame {
    ($mark:literal) => {
        concat!("M5 4h14a2 2 0 0 1 2 2v12a2 2 0 0 1-2 2H5a2 2 0 0 1-2-2V6a2 2 0 0 1 2-2z", $mark)
    };
}

pub(crate) const BUCKET: Icon = Icon(
    "container",
    "M4 6.5C4 2.5 20 2.5 20 6.5S4 10.5 4 6.5l2 12c.5 3 11.5 3 12 0l2-12M12 12.5c3 3 8.5 5 10 3.5.7-.8-.5-2.3-2.7-3.8",
);
pub(crate) const FOLDER: Icon =
    Icon("container", "M3 7a2 2 0 0 1 2-2h4l2 2.5h8a2 2 0 0 1 2 2V17a2 2 0 0 1-2 2H5a2 2 0 0 1-2-2z");
const FILE: Icon = Icon("file", sheet!(""));
const TEXT: Icon = Icon("text", sheet!("M9 13h6M9 17h4"));
const PDF: Icon = Icon("pdf", sheet!("M10 18v-6h2.5a2 2 0 0 1 0 4H10"));
const CODE: Icon = Icon("source", sheet!("M10.5 12.5l-2 2.25 2 2.25M13.5 12.5l2 2.25-2 2.25"));
const ARCHIVE: Icon = Icon("archive", "M3 4h18v5H3zM5 9v9a2 2 0 0 0 2 2h10a2 2 0 0 0 2-2V9M10 13h4");
const TABLE: Icon = Icon("data", frame!("M3 9.5h18M3 14.5h18M9.5 4v16"));
const IMAGE: Icon = Icon("image", frame!("M3 17l5.5-6 5 5.5 2.5-2.5 5 4M15 9a1 1 0 0 1 2 0 1 1 0 0 1-2 0"));
const VIDEO: Icon = Icon("video", frame!("M10 9v6l5-3z"));
const AUDIO: Icon =
    Icon("audio", "M9 18V6l10-2v12a2.5 2.5 0 0 1-5 0 2.5 2.5 0 0 1 5 0M9 18a2.5 2.5 0 0 1-5 0 2.5 2.5 0 0 1 5 0");

pub(crate) const DOWNLOAD: Icon = Icon("", "M12 4v11M7.5 11l4.5 4.5 4.5-4.5M5 20h14");
pub(crate) const MORE: Icon = Icon("dots", "M12 5.5v.01M12 12v.01M12 18.5v.01");
pub(crate) const LIST: Icon = Icon("", "M4 6h1M9 6h11M4 12h1M9 12h11M4 18h1M9 18h11");
pub(crate) const GRID: Icon = Icon("", "M4 4h6v6H4zM14 4h6v6h-6zM4 14h6v6H4zM14 14h6v6h-6z");

/// The icons of file types, each with its lowercase file extensions.
const FILE_TYPES: [(Icon, &str); 8] = [
    (IMAGE, "avif bmp gif heic ico jpeg jpg png svg tif tiff webp"),
    (VIDEO, "avi m4v mkv mov mp4 webm"),
    (AUDIO, "aac flac m4a mp3 ogg opus wav"),
    (PDF, "pdf"),
    (ARCHIVE, "7z bz2 deb gz iso jar rar rpm tar tgz whl xz zip zst"),
    (TABLE, "arrow avro csv db ods orc parquet sqlite tsv xls xlsx"),
    (CODE, "c conf cpp css go h html ini java js json jsonl mjs py rb rs sh sql tf toml ts xml yaml yml"),
    (TEXT, "doc docx log md odt rst rtf txt"),
];

impl Icon {
    /// Selects an icon by the extension of an object key. Listings do not report content types.
    pub fn for_key(key: &str) -> Self {
        let extension = key.rsplit_once('.').map_or("", |(_, extension)| extension);
        let matches =
            |extensions: &str| extensions.split(' ').any(|extensions| extensions.eq_ignore_ascii_case(extension));
        FILE_TYPES.iter().find(|(_, extensions)| matches(extensions)).map_or(FILE, |(icon, _)| *icon)
    }

    /// Renders the icon. Screen readers skip it, so the enclosing element needs a label.
    pub fn svg(self) -> Markup {
        html! { svg class={ "icon " (self.0) } viewBox="0 0 24 24" aria-hidden="true" { path d=(self.1) {} } }
    }
}
