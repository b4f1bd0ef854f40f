//! `hay fsck --cluster`: checks that the volumes and the metadata are consistent.

use hay_command::{Context, Exit, Stop};
use hay_common::text::shown;
use hay_common::units::{counted, show_bytes};
use serde_json::{Value, json};

use super::fields::{list, text};
use super::volume::first_volumes;
use crate::ask::is_confirmed;
use crate::flags::FsckArgs;

/// Maximum number of unreadable contents to list.
const NAMED_MAX: usize = 100;

/// Totals of the scan for orphan needles, which no metadata references.
#[derive(Debug, Default)]
struct Strays {
    needles: u64,
    strays: u64,
    bytes: u64,
    young: u64,
    removed: u64,
    /// Volumes that could not be checked, with the reasons.
    problems: Vec<Value>,
}

/// Checks a running cluster and, with `--repair`, deletes orphan needles.
pub async fn fsck_cluster(args: FsckArgs, context: Context) -> Result<Exit, Stop> {
    let volumes = sealed_volumes(&context).await?;
    let mut strays = compare(&volumes, false, &context).await?;
    let may_remove = args.repair && !args.dry_run && strays.strays > 0;
    if may_remove && (args.yes || is_wanted(&strays)?) {
        let found = strays;
        strays = compare(&volumes, true, &context).await?;
        context.out.note(format_args!(
            "{} were found before",
            counted(found.strays, "stray content", "stray contents")
        ));
    }
    let contents = contents(&context).await?;
    let left = strays.strays.saturating_sub(strays.removed);
    let is_well = left == 0 && contents.unread == 0 && strays.problems.is_empty();
    if context.out.json() {
        context.out.value(&json!({
            "volumes": volumes.len(),
            "needles": strays.needles,
            "strays": strays.strays,
            "stray_bytes": strays.bytes,
            "young": strays.young,
            "removed": strays.removed,
            "problems": strays.problems,
            "copies": contents.tried,
            "unread_copies": contents.unread,
            "unread": contents.first_unread,
        }))?;
    } else {
        show(&strays, volumes.len(), &contents, &context)?;
    }
    Ok(if is_well { Exit::Ok } else { Exit::Failed })
}

/// Returns the ids of all sealed volumes, following pagination to the end.
async fn sealed_volumes(context: &Context) -> Result<Vec<u64>, Stop> {
    let is_sealed = |volume: &Value| volume.get("state").and_then(Value::as_str) == Some("sealed");
    let mut volumes: Vec<u64> = Vec::new();
    loop {
        let after = volumes.last().copied().unwrap_or(0);
        let (next, and_more) = first_volumes(after, false, is_sealed, context).await?;
        volumes.extend(next);
        if !and_more {
            return Ok(volumes);
        }
    }
}

fn is_wanted(strays: &Strays) -> Result<bool, Stop> {
    let question = format!(
        "{} ({}) of {} in sealed volumes are named by no record. After records were lost they are all that is left.\nDelete them?",
        strays.strays,
        show_bytes(strays.bytes),
        counted(strays.needles, "content", "contents"),
    );
    is_confirmed(&question, "nothing is deleted without asking, and there is no terminal: say --yes")
}

async fn compare(volumes: &[u64], remove: bool, context: &Context) -> Result<Strays, Stop> {
    let mut strays = Strays::default();
    for id in volumes {
        let mut from: Option<String> = None;
        loop {
            let page =
                match context.client.volume_records(*id, from.as_deref(), remove).await.map_err(Stop::from) {
                    Ok(page) => page,
                    Err(stop) if stop.ends_everything() => return Err(stop),
                    Err(stop) => {
                        strays.problems.push(json!({ "volume": id, "message": stop.message }));
                        break;
                    }
                };
            let number = |name: &str| page.get(name).and_then(Value::as_u64).unwrap_or(0);
            strays.needles += number("needles");
            strays.strays += number("strays");
            strays.bytes += number("stray_bytes");
            strays.young += number("young");
            strays.removed += number("removed");
            if let Some(problem) = page.get("problem").filter(|problem| problem.is_string()) {
                strays.problems.push(json!({ "volume": id, "message": problem }));
            }
            from = page.get("next").and_then(Value::as_str).map(str::to_owned);
            if from.is_none() {
                break;
            }
        }
    }
    Ok(strays)
}

/// Results of reading the contents that files reference.
#[derive(Debug, Default)]
struct Contents {
    tried: u64,
    /// Number of unreadable copies.
    unread: u64,
    /// The first `NAMED_MAX` unreadable copies.
    first_unread: Vec<Value>,
}

async fn contents(context: &Context) -> Result<Contents, Stop> {
    let (mut contents, mut after) = (Contents::default(), None::<String>);
    loop {
        let page = context.client.contents(after.as_deref()).await?;
        contents.tried += page.get("copies").and_then(Value::as_u64).unwrap_or(0);
        let unread = list(&page, &["unread"]);
        contents.unread += unread.len() as u64;
        let room = NAMED_MAX.saturating_sub(contents.first_unread.len());
        contents.first_unread.extend(unread.iter().take(room).cloned());
        after = page.get("next").and_then(Value::as_str).map(str::to_owned);
        if after.is_none() {
            return Ok(contents);
        }
    }
}

fn show(strays: &Strays, volumes: usize, contents: &Contents, context: &Context) -> Result<(), Stop> {
    let out = context.out;
    out.line(format_args!(
        "{} compared: {} contents, {} ({}) that no record names, {} of them deleted; {} are too young to say",
        counted(volumes as u64, "sealed volume", "sealed volumes"),
        strays.needles,
        strays.strays,
        show_bytes(strays.bytes),
        strays.removed,
        strays.young,
    ))?;
    for problem in &strays.problems {
        out.line(format_args!("  volume {}: {}", text(problem, "volume"), shown(&text(problem, "message"))))?;
    }
    let Contents { tried, unread, first_unread } = contents;
    out.line(format_args!("{tried} contents that files need were tried, {unread} can't be read"))?;
    for copy in first_unread {
        let how = if copy.get("lost").and_then(Value::as_bool) == Some(true) {
            "is lost"
        } else {
            "can't be read now"
        };
        let problem = shown(&text(copy, "problem"));
        out.line(format_args!(
            "  {} in volume {} {how}: {problem}",
            text(copy, "hash"),
            text(copy, "volume")
        ))?;
    }
    let more = unread - first_unread.len() as u64;
    if more > 0 {
        out.line(format_args!("  … and {more} more"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::scripted::{Act, answer, play};

    use super::*;

    #[tokio::test]
    async fn no_sealed_volume_is_left_out_however_many_there_are() {
        let page = |ids: std::ops::Range<u64>, next: Option<u64>| {
            let volume = |id| json!({ "id": id, "state": if id == 7 { "writable" } else { "sealed" } });
            let volumes: Vec<Value> = ids.map(volume).collect();
            let body = json!({ "volumes": volumes, "next": next, "version": 1 }).to_string();
            Act::Answer(answer("200 OK", "", body.as_bytes()))
        };
        // The first page has more volumes than `first_volumes` returns in one call.
        let script = vec![page(1..1_101, Some(1_100)), page(1_002..1_301, None)];
        let (client, _) = play(script).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        let volumes = sealed_volumes(&context).await.unwrap();
        assert!(volumes.into_iter().eq((1..1_301).filter(|id| *id != 7)));
    }

    #[tokio::test]
    async fn all_that_can_not_be_read_is_counted_and_the_first_are_named() {
        let copy = json!({ "hash": "ab", "volume": 3, "lost": true, "problem": "a:1: no such needle" });
        let page =
            |next| json!({ "copies": 256, "unread": vec![copy.clone(); 80], "next": next }).to_string();
        let pages = [page(Some("cd")), page(None)];
        let script = pages.iter().map(|page| Act::Answer(answer("200 OK", "", page.as_bytes())));
        let (client, _) = play(script.collect()).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        let contents = contents(&context).await.unwrap();
        assert_eq!((contents.tried, contents.unread, contents.first_unread.len()), (512, 160, NAMED_MAX));
    }
}
