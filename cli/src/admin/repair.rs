//! `hay volume repair`.

use hay_command::{Context, Exit, Stop};
use hay_common::units::counted;
use serde_json::{Value, json};

use super::fields::{list, text};
use super::volume::{first_volumes, problem};
use crate::ask::confirm;

/// Error for `--without` when confirmation is impossible. Giving up a server loses its unique data
/// permanently.
const UNASKED: &str = "what no other server has is lost with that one, and there is no terminal to ask on: look with --dry-run, then add --yes";

/// Starts or cancels the repair of a sealed volume. `lost` names a permanently lost volume server.
pub async fn volume_repair(
    id: u32,
    (dry_run, give_up, yes): (bool, bool, bool),
    lost: Option<&str>,
    context: Context,
) -> Result<Exit, Stop> {
    if let Some(lost) = lost.filter(|_| !dry_run && !yes) {
        let loss = context.client.volume_repair(id, (true, false), Some(lost)).await?;
        for cancelled in list(&loss, &["cancelled"]) {
            context.out.note(format_args!("{}", cancelled_line(id.into(), true, cancelled)));
        }
        let question = format!("Is volume server {lost} lost for good?");
        confirm(yes, &question, UNASKED, "nothing was begun")?;
    }
    let plan = context.client.volume_repair(id, (dry_run, give_up), lost).await?;
    if context.out.json() {
        context.out.value(&plan)?;
    } else {
        print(u64::from(id), dry_run, &plan, &context)?;
    }
    Ok(if !give_up && is_stuck(&plan) { Exit::Failed } else { Exit::Ok })
}

/// Whether no replica is known to be complete, and the plan does nothing about it.
fn is_stuck(plan: &Value) -> bool {
    is(plan, "unsure") && list(plan, &["steps"]).is_empty() && list(plan, &["cancelled"]).is_empty()
}

/// Repairs all under-replicated volumes, up to a limit: each server copies one volume at a time, so more
/// would only queue. One volume's failure does not stop the others.
pub async fn repair_all(
    after: u32,
    (dry_run, yes): (bool, bool),
    lost: Option<&str>,
    context: Context,
) -> Result<Exit, Stop> {
    let (volumes, and_more) = first_volumes(u64::from(after), true, |_| true, &context).await?;
    let count = counted(volumes.len() as u64, "volume", "volumes");
    let and_lost =
        lost.map(|lost| format!(", and is volume server {lost} lost for good")).unwrap_or_default();
    let more = if and_more { " There are more." } else { "" };
    let question = format!("Repair {count} that lack copies{and_lost}?{more}");
    let unasked = match lost {
        Some(_) => UNASKED,
        None => "repairs copy whole volumes between servers, and there is no terminal to ask on: add --yes",
    };
    if !dry_run && !volumes.is_empty() {
        confirm(yes, &question, unasked, "nothing was begun")?;
    }
    let (mut repairs, mut failed) = (Vec::new(), Vec::new());
    for id in &volumes {
        match context.client.volume_repair_once(*id, dry_run, lost).await.map_err(Stop::from) {
            Ok(plan) => {
                if !context.out.json() {
                    print(*id, dry_run, &plan, &context)?;
                }
                repairs.push(plan);
            }
            Err(stop) if stop.ends_everything() => return Err(stop),
            Err(stop) => {
                context.out.note(format_args!("hay: {}", stop.message));
                failed.push(json!({ "volume": id, "code": stop.code, "message": stop.message }));
            }
        }
    }
    let exit = match (repairs.iter().all(is_stuck), failed.is_empty() && !repairs.iter().any(is_stuck)) {
        (_, true) => Exit::Ok,
        (true, false) => Exit::Failed,
        (false, false) => Exit::Partial,
    };
    if context.out.json() {
        context.out.value(&json!({ "repairs": repairs, "failed": failed, "more": and_more }))?;
    } else if volumes.is_empty() {
        context.out.line("no volume lacks copies")?;
    } else if and_more {
        let last = volumes.last().copied().unwrap_or_default();
        context.out.line(format_args!("more volumes lack copies: go on with --after {last}"))?;
    }
    Ok(exit)
}

fn print(id: u64, dry_run: bool, plan: &Value, context: &Context) -> std::io::Result<()> {
    let (whole, wanted) = (text(plan, "whole"), text(plan, "wanted"));
    let (steps, cancelled) = (list(plan, &["steps"]), list(plan, &["cancelled"]));
    for cancelled in cancelled {
        context.out.line(cancelled_line(id, dry_run, cancelled))?;
    }
    let unsure = is(plan, "unsure");
    if steps.is_empty() && cancelled.is_empty() {
        let found = if unsure { "; nothing can be done" } else { "; nothing to do" };
        context.out.line(format_args!("volume {id} has {whole} of {wanted} whole copies{found}"))?;
    }
    for step in steps {
        context.out.line(step_line(id, dry_run, step))?;
    }
    if unsure {
        context.out.line(UNSURE)?;
    }
    Ok(())
}

/// Warning for a volume that has no replica known to be complete.
const UNSURE: &str = "No copy that is there is sure to hold every needle. They are completed from each other, one at a time: ask \
                      again when this one is done. What all of them have lost can't be told, so they stay marked; a server \
                      that is away may have it, so none is given up for another one.";

fn is(value: &Value, field: &str) -> bool {
    value.get(field).and_then(Value::as_bool) == Some(true)
}

fn cancelled_line(id: u64, dry_run: bool, cancelled: &Value) -> String {
    let does = if dry_run { "would be" } else { "is" };
    let server = format!("server {} at {}", text(cancelled, "target"), text(cancelled, "address"));
    let reason = text(cancelled, "reason");
    match is(cancelled, "stays") {
        true => format!(
            "the completion of volume {id} at {server}, which keeps what it has, {does} given up: {reason}"
        ),
        false => format!("volume {id}'s copy at {server} {does} given up: {reason}"),
    }
}

fn step_line(id: u64, dry_run: bool, step: &Value) -> String {
    let does = match (is(step, "running"), dry_run, is(step, "in_place")) {
        (true, _, false) => "is being copied to",
        (true, _, true) => "is being completed at",
        (false, true, false) => "would be copied to",
        (false, true, true) => "would be completed at",
        (false, false, false) => "is copied from now on to",
        (false, false, true) => "is completed from now on at",
    };
    let place = match step.get("replaces").and_then(Value::as_str) {
        Some(node) => format!(", in the place of server {node}"),
        None => String::new(),
    };
    let (server, address) = (text(step, "target"), text(step, "address"));
    format!("volume {id} {does} server {server} at {address}{place}{}", problem(step))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::scripted::{Act, answer, play};

    #[test]
    fn what_is_begun_goes_on_or_is_given_up_is_said() {
        let step = json!({ "target": "b", "address": "b:1", "replaces": "a", "running": true, "problem": "no room" });
        assert_eq!(
            step_line(3, false, &step),
            "volume 3 is being copied to server b at b:1, in the place of server a; no room"
        );
        let step =
            json!({ "target": "b", "address": "b:1", "replaces": null, "in_place": true, "problem": "" });
        assert_eq!(step_line(3, true, &step), "volume 3 would be completed at server b at b:1");
        let cancelled = json!({ "target": "b", "address": "b:1", "reason": "it died", "stays": false });
        assert_eq!(
            cancelled_line(3, false, &cancelled),
            "volume 3's copy at server b at b:1 is given up: it died"
        );
        let cancelled = json!({ "target": "b", "address": "b:1", "reason": "it died", "stays": true });
        assert!(
            cancelled_line(3, true, &cancelled).contains("keeps what it has, would be given up: it died")
        );
    }

    #[tokio::test]
    async fn a_repair_that_can_do_nothing_fails() {
        let page = br#"{"volumes":[{"id":5}],"next":null}"#;
        let plan = br#"{"volume":5,"whole":0,"wanted":1,"steps":[],"cancelled":[],"unsure":true}"#;
        let bodies = [&plan[..], &page[..], &plan[..]];
        let (client, _) = play(bodies.map(|body| Act::Answer(answer("200 OK", "", body))).into()).await;
        let context =
            || Context { client: client.clone(), out: Output::new(true), clock: SystemClock::shared() };
        assert_eq!(volume_repair(5, (false, false, true), None, context()).await, Ok(Exit::Failed));
        assert_eq!(repair_all(0, (false, true), None, context()).await, Ok(Exit::Failed));
    }

    #[tokio::test]
    async fn what_can_not_be_repaired_keeps_no_other_from_it() {
        let page = br#"{"volumes":[{"id":3},{"id":5}],"next":5}"#;
        let last = br#"{"volumes":[{"id":9}],"next":null}"#;
        let refused = br#"{"error":{"code":"unavailable","message":"no other volume server has room"}}"#;
        let plan = br#"{"volume":5,"whole":1,"wanted":2,"steps":[],"cancelled":[],"unsure":false}"#;
        let answers = [
            answer("200 OK", "", page),
            answer("200 OK", "", last),
            answer("503 Service Unavailable", "", refused),
            answer("200 OK", "", plan),
            answer("200 OK", "", plan),
        ];
        let (client, log) = play(answers.into_iter().map(Act::Answer).collect()).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        assert_eq!(repair_all(0, (false, true), Some("a:1"), context).await, Ok(Exit::Partial));
        let asked: Vec<String> = log.lock().iter().map(|asked| asked.head.clone()).collect();
        let expected = [
            "GET /api/nfs/volumes?after=0&limit=1000&lacking=true",
            "GET /api/nfs/volumes?after=5&limit=1000&lacking=true",
            "POST /api/nfs/volumes/3/repair?dry_run=false&give_up=false&without=a%3A1",
            "POST /api/nfs/volumes/5/repair?dry_run=false",
            "POST /api/nfs/volumes/9/repair?dry_run=false",
        ];
        assert_eq!(asked.len(), expected.len(), "{asked:?}");
        assert!(asked.iter().zip(expected).all(|(asked, wanted)| asked.starts_with(wanted)), "{asked:?}");
    }
}
