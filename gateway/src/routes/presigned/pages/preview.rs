//! Chooses the element that shows a file. HTML is shown as text, and SVG as an image, in which no script runs.

use hay_common::model::{EntryInfo, EntryKind};
use hay_common::units::format_bytes;

use super::html::Text;
use crate::limits::LINK_PREVIEW_TEXT_BYTES_MAX;
use crate::routes::presigned::media_type::{is_pdf, specific_type};
use crate::routes::presigned::target::name_of;

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Image,
    Audio,
    Video,
    Pdf,
    Text,
    Other,
}

impl Kind {
    pub(super) fn of(file: &EntryInfo) -> Self {
        let content_type = file.content_type.as_deref().unwrap_or_default();
        if is_pdf(&file.path, content_type) {
            return Self::Pdf;
        }
        let Some(media) = specific_type(content_type) else { return Self::of_name(&file.path) };
        match media.split_once('/').unwrap_or_default() {
            ("image", _) => Self::Image,
            ("audio", _) => Self::Audio,
            ("video", _) => Self::Video,
            ("text", _) | (_, "json" | "toml" | "xml" | "yaml") => Self::Text,
            _ => Self::Other,
        }
    }

    fn of_name(name: &str) -> Self {
        let (_, extension) = name.rsplit_once('.').unwrap_or_default();
        match extension.to_ascii_lowercase().as_str() {
            "avif" | "bmp" | "gif" | "jpeg" | "jpg" | "png" | "webp" => Self::Image,
            "aac" | "flac" | "m4a" | "mp3" | "ogg" | "opus" | "wav" => Self::Audio,
            "m4v" | "mkv" | "mov" | "mp4" | "ogv" | "webm" => Self::Video,
            "csv" | "html" | "json" | "log" | "md" | "toml" | "txt" | "xml" | "yaml" | "yml" => Self::Text,
            _ => Self::Other,
        }
    }

    /// A class of the style sheet.
    pub(super) fn icon(self) -> &'static str {
        match self {
            Self::Image => "image",
            Self::Audio | Self::Video => "media",
            Self::Pdf | Self::Text | Self::Other => "file",
        }
    }
}

/// SVG does not count, because its size does not bound the work of drawing it.
pub(super) fn is_photo(entry: &EntryInfo) -> bool {
    let is_raster = match specific_type(entry.content_type.as_deref().unwrap_or_default()) {
        Some(media) => {
            matches!(media.strip_prefix("image/"), Some("avif" | "bmp" | "gif" | "jpeg" | "png" | "webp"))
        }
        None => matches!(Kind::of_name(&entry.path), Kind::Image),
    };
    entry.kind == EntryKind::File && is_raster
}

/// Returns the preview of the file at `url`, which must be escaped. The style sheet shows the last paragraph only if
/// there is no viewer, or the script has removed one that failed.
pub(super) fn preview(file: &EntryInfo, url: &str) -> String {
    let name = Text(name_of(&file.path));
    let player = |tag: &str| {
        format!(r#"<{tag} src="{url}" controls playsinline preload="metadata" aria-label="{name}"></{tag}>"#)
    };
    let viewer = match Kind::of(file) {
        _ if file.size == 0 => return r#"<p class="card empty">This file is empty.</p>"#.to_owned(),
        Kind::Image => format!(r#"<img src="{url}" alt="{name}">"#),
        Kind::Audio => player("audio"),
        Kind::Video => player("video"),
        Kind::Pdf => format!(r#"<iframe src="{url}#navpanes=0&amp;view=FitH" title="{name}"></iframe>"#),
        Kind::Text => text_viewer(file.size, url),
        Kind::Other => String::new(),
    };
    format!(
        r#"<div class="card preview">{viewer}
        <p class="empty">This file has no preview. Download it to open it.</p></div>"#
    )
}

fn text_viewer(size: u64, url: &str) -> String {
    let bytes = LINK_PREVIEW_TEXT_BYTES_MAX;
    let caption = if size > bytes {
        format!("<figcaption>Only the first {} are shown.</figcaption>", format_bytes(bytes))
    } else {
        String::new()
    };
    format!(
        r#"<figure>{caption}<pre data-url="{url}" data-bytes="{bytes}"></pre>
        <noscript>This preview needs JavaScript.</noscript></figure>"#
    )
}
