//! `hay volume list` and `show`.

use std::io::Write;

use hay_command::{Context, Exit, Stop};
use hay_common::units::show_time;
use serde_json::Value;

use super::chores::{background, background_lines};
use super::fields::{list, number, size, table, text};
use crate::limits::VOLUMES_ASKED_AT_ONCE;

/// Lists all volumes, or with `lacking` the sealed ones that need repair.
pub async fn volume_list(lacking: bool, context: Context) -> Result<Exit, Stop> {
    let mut rows = table(&["ID", "CLASS", "STATE", "EPOCH", "NEEDLES", "SIZE", "GARBAGE", "MEMBERS"]);
    let json = context.out.json();
    let mut after = 0;
    let mut first = true;
    if json {
        write!(std::io::stdout().lock(), "{{\"volumes\":[")?;
    }
    loop {
        let page = context.client.volumes(after, lacking).await?;
        for volume in list(&page, &["volumes"]) {
            if json {
                let comma = if std::mem::take(&mut first) { "" } else { "," };
                write!(std::io::stdout().lock(), "{comma}{volume}")?;
            } else {
                rows.add_row(row(volume));
            }
        }
        match next(&page, after) {
            Some(next) => after = next,
            None => break,
        }
    }
    if json {
        std::io::stdout().lock().write_all(b"]}\n")?;
    } else {
        context.out.line(rows.trim_fmt())?;
    }
    Ok(Exit::Ok)
}

/// Returns the next page's cursor. It must advance, so that a faulty server cannot cause an endless loop.
fn next(page: &Value, after: u64) -> Option<u64> {
    let next = page.get("next")?;
    let next = next.as_u64().or_else(|| next.as_str()?.parse().ok())?;
    (next > after).then_some(next)
}

/// Returns the ids of up to [`VOLUMES_ASKED_AT_ONCE`] volumes after `after` that satisfy `is_meant`, and
/// whether there are more.
pub(super) async fn first_volumes(
    mut after: u64,
    lacking: bool,
    is_meant: impl Fn(&Value) -> bool,
    context: &Context,
) -> Result<(Vec<u64>, bool), Stop> {
    let mut found = Vec::new();
    loop {
        let page = context.client.volumes(after, lacking).await?;
        let meant = list(&page, &["volumes"]).iter().filter(|volume| is_meant(volume));
        found.extend(meant.filter_map(|volume| volume.get("id")?.as_u64()));
        let next = next(&page, after);
        if found.len() > VOLUMES_ASKED_AT_ONCE {
            found.truncate(VOLUMES_ASKED_AT_ONCE);
            return Ok((found, true));
        }
        match next {
            Some(next) => after = next,
            None => return Ok((found, false)),
        }
    }
}

fn row(volume: &Value) -> Vec<String> {
    let members: Vec<String> = list(volume, &["members"]).iter().map(member).collect();
    vec![
        text(volume, "id"),
        text(volume, "class"),
        text(volume, "state"),
        text(volume, "epoch"),
        text(volume, "needles"),
        size(volume, "size_bytes"),
        size(volume, "garbage_bytes"),
        members.join(", "),
    ]
}

fn member(member: &Value) -> String {
    let is = |field: &str| member.get(field).and_then(Value::as_bool);
    let state = if is("alive") == Some(false) {
        " (dead)"
    } else if is("filling") == Some(true) {
        " (filling)"
    } else if is("completing") == Some(true) {
        " (being completed)"
    } else if is("incomplete") == Some(true) {
        " (may lack needles)"
    } else if number(member, "damaged") > 0 {
        " (damaged)"
    } else if is("differs") == Some(true) {
        " (holds other needles)"
    } else {
        ""
    };
    format!("{}{state}", text(member, "address"))
}

/// Prints one volume with its replicas and background jobs.
pub async fn volume_show(id: u32, context: Context) -> Result<Exit, Stop> {
    let mut volume =
        context.client.volume(id).await.map_err(|error| Stop::from(error).about(&format!("volume {id}")))?;
    let works = background(id.into(), &context).await;
    if context.out.json() {
        if let Some(fields) = volume.as_object_mut() {
            fields.extend(works.into_iter().map(|(chore, servers)| (chore.name().to_owned(), servers)));
        }
        context.out.value(&volume)?;
        return Ok(Exit::Ok);
    }
    for (name, field) in [
        ("volume", "id"),
        ("class", "class"),
        ("state", "state"),
        ("epoch", "epoch"),
        ("tier", "tier"),
        ("collection", "collection"),
        ("needles", "needles"),
        ("read-only", "read_only_reason"),
    ] {
        context.out.line(format_args!("{name:<12}{}", text(&volume, field)))?;
    }
    context.out.line(format_args!("size        {}", size(&volume, "size_bytes")))?;
    context.out.line(format_args!("garbage     {}{}", size(&volume, "garbage_bytes"), share(&volume)))?;
    for (number, entry) in list(&volume, &["members"]).iter().enumerate() {
        context.out.line(format_args!(
            "member {number}    {}  node {}{}{}",
            member(entry),
            text(entry, "node"),
            scrubbed(entry),
            problem(entry)
        ))?;
    }
    for line in works.iter().flat_map(|(chore, servers)| background_lines(*chore, servers)) {
        context.out.line(format_args!("background  {line}"))?;
    }
    Ok(Exit::Ok)
}

/// Formats the percentage of a volume that is garbage.
fn share(volume: &Value) -> String {
    match (number(volume, "garbage_bytes"), number(volume, "size_bytes")) {
        (0, _) | (_, 0) => String::new(),
        (garbage, size) => format!(" ({} %)", garbage.saturating_mul(100) / size),
    }
}

/// Formats the time of a replica's last scrub.
fn scrubbed(member: &Value) -> String {
    match number(member, "scrubbed_ms") {
        0 => String::new(),
        ms => format!("  read through {}", show_time(ms)),
    }
}

/// Formats a replica's problem, if any, as a suffix for its line.
pub(super) fn problem(value: &Value) -> String {
    match value.get("problem").and_then(Value::as_str) {
        None | Some("") => String::new(),
        Some(problem) => format!("; {problem}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn pages_end_even_if_the_server_repeats_itself() {
        assert_eq!(next(&json!({ "volumes": [] }), 0), None);
        assert_eq!(next(&json!({ "next": null }), 0), None);
        assert_eq!(next(&json!({ "next": 7 }), 3), Some(7));
        assert_eq!(next(&json!({ "next": "7" }), 3), Some(7));
        assert_eq!(next(&json!({ "next": 7 }), 7), None);
    }
}
