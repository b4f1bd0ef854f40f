//! The pages of a download link: a folder's listing, and a file with its preview.

use hay_common::error::Failure;
use hay_common::model::{EntryInfo, EntryKind};
use hay_common::units::{format_bytes, format_time};
use http::StatusCode;
use percent_encoding::{PercentEncode, utf8_percent_encode};

use super::html::{Page, Text, header};
use super::listing::{FolderPage, Neighbours, find_neighbours, list_page, split_file_path};
use super::preview::{Kind, is_photo, preview};
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::message::reply;
use crate::message::reply::Reply;
use crate::message::reply::entry::ESCAPED;
use crate::message::request::query::Query;
use crate::routes::presigned::password::Visit;
use crate::routes::presigned::target::{Target, name_of};
use crate::routes::presigned::{PAGE_AFTER, SIGNATURE};

pub(in crate::routes::presigned) async fn browse(
    app: &App,
    caller: Authenticated,
    visit: &Visit,
    target: &Target<'_>,
    query: &Query,
) -> Result<Reply, Failure> {
    let view = View { visit, target, signature: query.text(SIGNATURE) };
    let body = match target.find(app, caller).await? {
        // A link to a single photo must not reveal the other names in its folder.
        Some(photo) if is_photo(&photo) && !target.entry.is_empty() => {
            // The photo is still shown if its folder cannot be listed.
            let neighbours = find_neighbours(app, &caller, target.path.as_str()).await.unwrap_or_default();
            view.file(&photo, &neighbours)
        }
        Some(file) if file.kind == EntryKind::File => view.file(&file, &Neighbours::default()),
        _ => {
            let after = query.optional(PAGE_AFTER);
            let page = list_page(app, &caller, target.path.as_str(), after).await?;
            view.folder(&page, after.is_none())
        }
    };
    Ok(Page { title: target.name(), body }.replace_body(reply::empty(StatusCode::OK)))
}

/// Renders the parts of a page as HTML.
struct View<'a> {
    visit: &'a Visit,
    target: &'a Target<'a>,
    signature: &'a str,
}

impl View<'_> {
    /// Returns the escaped URL of an entry. It is only a query, so it keeps a proxy's prefix.
    fn url(&self, entry: &str) -> String {
        format!("?signature={}&amp;entry={}", encode(self.signature), encode(entry))
    }

    fn top(&self, button: &str) -> String {
        let url = self.url(self.target.entry);
        let action =
            format!(r#"<a class="button" href="{url}&amp;download"><i class="save"></i>{button}</a>"#);
        header(self.visit, self.target.name(), &action) + &self.breadcrumbs()
    }

    fn breadcrumbs(&self) -> String {
        let mut links = String::new();
        let mut folder = String::new();
        let mut name = self.target.link_name();
        for segment in self.target.entry.split_inclusive('/') {
            links += &format!(r#"<a href="{}"><bdi>{}</bdi></a> / "#, self.url(&folder), Text(name));
            folder += segment;
            name = name_of(segment);
        }
        if links.is_empty() {
            return links;
        }
        format!(r#"<nav aria-label="Folders">{links}<bdi aria-current="page">{}</bdi></nav>"#, Text(name))
    }

    fn file(&self, file: &EntryInfo, neighbours: &Neighbours) -> String {
        let button = format!("Download ({})", format_bytes(file.size));
        let preview = preview(file, &format!("{}&amp;preview", self.url(self.target.entry)));
        self.top(&button) + &self.steps(neighbours) + &preview
    }

    /// These links precede the photo, so that they stay in place whatever its height is.
    fn steps(&self, neighbours: &Neighbours) -> String {
        let (folder, _) = split_file_path(self.target.entry);
        let link = |photo: Option<&EntryInfo>, relation: &str, text: &str| {
            let Some(photo) = photo else { return String::new() };
            let url = self.url(&[folder, name_of(&photo.path)].concat());
            format!(r#"<a rel="{relation}" href="{url}">{text}</a>"#)
        };
        let previous = link(neighbours.previous.as_ref(), "prev", "Previous photo");
        let next = link(neighbours.next.as_ref(), "next", "Next photo");
        format!(r#"<nav class="pages" aria-label="Photos">{previous}{next}</nav>"#)
    }

    fn folder(&self, page: &FolderPage, is_first_page: bool) -> String {
        let url = self.url(self.target.entry);
        let mut pages = String::new();
        if !is_first_page {
            pages += &format!(r#"<a href="{url}">First page</a>"#);
        }
        if let Some(last) = page.entries.last().filter(|_| page.has_more) {
            let after = self.relative(last);
            pages += &format!(r#"<a rel="next" href="{url}&amp;after={}">Next page</a>"#, encode(after));
        }
        let top = self.top("Download all");
        let entries =
            if page.is_album && !page.entries.is_empty() { self.grid(page) } else { self.table(page) };
        format!(r#"{top}{entries}<nav class="pages" aria-label="Pages">{pages}</nav>"#)
    }

    fn table(&self, page: &FolderPage) -> String {
        if page.entries.is_empty() {
            let text = if page.has_more {
                "Too many files here are unavailable to list the others. Use Download all."
            } else {
                "There are no files here."
            };
            return format!(r#"<p class="card empty">{text}</p>"#);
        }
        let rows: String = page.entries.iter().map(|entry| self.row(entry)).collect();
        format!(
            r#"<div class="card"><table><thead><tr><th>Name</th><th class="wide">Modified</th><th>Size</th>
            <td></td></tr></thead><tbody>{rows}</tbody></table></div>"#
        )
    }

    fn row(&self, entry: &EntryInfo) -> String {
        let url = self.url(&[self.target.entry, self.relative(entry)].concat());
        let name = Text(name_of(&entry.path));
        let modified = format_time(entry.modified_ms);
        let (icon, size) = match entry.kind {
            EntryKind::File => (Kind::of(entry).icon(), format_bytes(entry.size)),
            _ => ("folder", "Folder".to_owned()),
        };
        format!(
            r#"<tr><td><a href="{url}"><i class="{icon}"></i><bdi>{name}</bdi></a></td>
            <td class="wide"><time>{modified}</time></td><td>{size}</td>
            <td><a href="{url}&amp;download" aria-label="Download {name}"><i class="save"></i></a></td></tr>"#
        )
    }

    fn grid(&self, page: &FolderPage) -> String {
        let tiles: String = page.entries.iter().map(|entry| self.tile(entry)).collect();
        format!(
            r#"<ul class="grid">{tiles}</ul>
            <button id="more-photos" class="button" type="button" hidden>Load more photos</button>"#
        )
    }

    /// The script replaces a photo's icon with its thumbnail.
    fn tile(&self, entry: &EntryInfo) -> String {
        let url = self.url(&[self.target.entry, self.relative(entry)].concat());
        let name = Text(name_of(&entry.path));
        let icon = if entry.kind == EntryKind::File { Kind::of(entry).icon() } else { "folder" };
        let source = match is_photo(entry) && entry.size > 0 {
            true => format!(r#" data-url="{url}&amp;preview" data-bytes="{}""#, entry.size),
            false => String::new(),
        };
        format!(
            r#"<li class="card"><a href="{url}" title="{name}">
            <span class="thumbnail"{source}><i class="{icon}"></i></span><bdi>{name}</bdi></a>
            <a href="{url}&amp;download" aria-label="Download {name}"><i class="save"></i></a></li>"#
        )
    }

    fn relative<'e>(&self, entry: &'e EntryInfo) -> &'e str {
        entry.path.strip_prefix(self.target.path.as_str()).unwrap_or_default()
    }
}

fn encode(value: &str) -> PercentEncode<'_> {
    utf8_percent_encode(value, ESCAPED)
}
