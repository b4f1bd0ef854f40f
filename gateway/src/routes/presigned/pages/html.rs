//! Escapes text, and builds what all pages have in common.
//!
//! A page contains its style and scripts, so it needs no other route of the gateway or of a proxy.

use std::fmt::{self, Display, Write};
use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hay_common::units::format_time;
use http::HeaderValue;
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
};
use sha2::{Digest, Sha256};

use crate::message::reply::{Reply, ReplyBody};
use crate::routes::page::HTML;
use crate::routes::presigned::password::Visit;

const STYLE: &str = include_str!("../../../../page/link.css");
const SCRIPT: &str = concat!(
    include_str!("../../../../page/link.js"),
    include_str!("../../../../page/presigned.js"),
    include_str!("../../../../page/link-folder-upload.js"),
    include_str!("../../../../page/link-photos.js"),
);

/// The request headers that choose between a page and the file.
const NEGOTIATED: &str = "Accept, Range, Sec-Fetch-Dest, Sec-Fetch-Mode, Upgrade-Insecure-Requests";

/// Allows code by its hash only. `'self'` would also allow stored files, which links serve from this origin.
static POLICY: LazyLock<HeaderValue> = LazyLock::new(|| {
    let script = STANDARD.encode(Sha256::digest(SCRIPT));
    let style = STANDARD.encode(Sha256::digest(STYLE));
    let policy = format!(
        "default-src 'none'; script-src 'sha256-{script}'; style-src 'sha256-{style}'; connect-src 'self'; \
         img-src 'self' data:; media-src 'self'; frame-src 'self'; form-action 'none'; frame-ancestors 'none'; \
         base-uri 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
    );
    HeaderValue::try_from(policy).unwrap_or(HeaderValue::from_static("default-src 'none'"))
});

/// Displays a user's text in an element or a quoted attribute.
#[derive(Clone, Copy)]
pub(super) struct Text<'a>(pub(super) &'a str);

impl Display for Text<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|c| match c {
            '&' | '<' | '>' | '"' | '\'' => write!(out, "&#{};", u32::from(c)),
            _ if is_invisible(c) => write!(out, "⟨U+{:04X}⟩", u32::from(c)),
            _ => out.write_char(c),
        })
    }
}

/// The characters that the console also spells out.
fn is_invisible(c: char) -> bool {
    hay_common::text::is_control(c) || matches!(c, '\u{200b}' | '\u{feff}')
}

pub(super) struct Page<'a> {
    /// Plain text.
    pub(super) title: &'a str,
    /// HTML.
    pub(super) body: String,
}

impl Page<'_> {
    /// Makes this page the body of `reply`, whose status stays.
    pub(super) fn replace_body(self, mut reply: Reply) -> Reply {
        let html = format!(
            include_str!("../../../../page/link.html"),
            title = Text(self.title),
            style = STYLE,
            body = self.body,
            script = SCRIPT,
        );
        *reply.body_mut() = ReplyBody::full(html.into());
        let headers = reply.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(HTML));
        headers.insert(CONTENT_SECURITY_POLICY, POLICY.clone());
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        headers.insert(VARY, HeaderValue::from_static(NEGOTIATED));
        reply
    }
}

/// Returns the heading, with the link's label and expiry. `action` is HTML.
pub(super) fn header(visit: &Visit, title: &str, action: &str) -> String {
    format!(
        r#"<header><div><p class="label">{label}</p><h1>{title}</h1>
        <p>Link expires <time>{expiry}</time></p></div>{action}</header>"#,
        label = Text(&visit.label),
        title = Text(title),
        expiry = format_time(visit.expires_ms),
    )
}
