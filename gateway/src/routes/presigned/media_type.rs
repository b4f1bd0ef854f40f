//! Classifies a file by its media type, for downloads and previews.

pub(super) const PDF: &str = "application/pdf";

/// Returns the type without its parameters, unless it is one that clients send for any file.
pub(super) fn specific_type(content_type: &str) -> Option<String> {
    let media = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    match media.as_str() {
        "" | "application/octet-stream" | "binary/octet-stream" | "application/x-www-form-urlencoded" => None,
        _ => Some(media),
    }
}

/// The name counts only without a specific type, as in the console.
pub(super) fn is_pdf(name: &str, content_type: &str) -> bool {
    match specific_type(content_type) {
        Some(media) => media == PDF,
        None => name.rsplit_once('.').is_some_and(|parts| parts.1.eq_ignore_ascii_case("pdf")),
    }
}
