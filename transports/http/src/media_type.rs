//! The media types of contents.

/// The media type for the extension of a file name or path. Players need it, since responses forbid sniffing.
pub fn media_type(name: &str) -> &'static str {
    match name.rsplit_once('.').unwrap_or_default().1.to_ascii_lowercase().as_str() {
        "mp4" => "video/mp4",
        "webm" => "video/webm",
        "mp3" => "audio/mpeg",
        "png" => "image/png",
        "jpg" | "jpeg" => "image/jpeg",
        "gif" => "image/gif",
        "webp" => "image/webp",
        "svg" => "image/svg+xml",
        "pdf" => "application/pdf",
        "json" => "application/json",
        "html" => "text/html",
        "txt" => "text/plain",
        // Scripts and styles get no type of their own: the console's content policy trusts those of its origin.
        _ => "application/octet-stream",
    }
}
