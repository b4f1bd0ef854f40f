//! `hay cluster adopt-volumes`.

use hay_command::{Context, Exit, Stop};
use hay_common::units::counted;
use serde_json::{Value, json};

use super::fields::{list, number, size, text};
use crate::ask::confirm;

/// Adds volumes that exist on volume servers to the masters' map, or merges left-over volumes into those that
/// reused their ids. Shows a dry run before asking for confirmation.
pub async fn adopt_volumes(
    (dry_run, merge): (bool, bool),
    yes: bool,
    context: Context,
) -> Result<Exit, Stop> {
    let found = context.client.adopt_volumes(true, merge).await?;
    let is_nothing = number(&found, "volumes") == 0;
    if dry_run || is_nothing {
        let exit = if dry_run { Exit::Ok } else { exit(&found, Exit::Failed) };
        return tell(&[found], true, &context).map(|()| exit);
    }
    if !context.out.json() {
        for line in lines(&found, true) {
            context.out.note(format_args!("{line}"));
        }
    }
    let question = match merge {
        true => "Merge what is left over under these numbers into the volumes that have them?",
        false => {
            "Have the masters take these volumes for theirs? Only if those that made them are lost for good."
        }
    };
    let unasked = "masters that still live would know these volumes otherwise, and there is no terminal to ask on: add --yes";
    confirm(yes, question, unasked, "nothing was entered")?;
    let mut adopted = Vec::new();
    loop {
        let some = context.client.adopt_volumes(false, merge).await?;
        let goes_on = some.get("more").and_then(Value::as_bool) == Some(true) && number(&some, "volumes") > 0;
        let exit = exit(&some, Exit::Partial);
        adopted.push(some);
        if !goes_on {
            return tell(&adopted, false, &context).map(|()| exit);
        }
    }
}

/// Returns `incomplete` if volumes were skipped, because they stay unreadable.
fn exit(answer: &Value, incomplete: Exit) -> Exit {
    if number(answer, "left") > 0 { incomplete } else { Exit::Ok }
}

fn tell(answers: &[Value], dry_run: bool, context: &Context) -> Result<(), Stop> {
    if context.out.json() {
        let sum = |name: &str| answers.iter().map(|answer| number(answer, name)).sum::<u64>();
        let last = |name: &str| answers.last().and_then(|last| last.get(name)).cloned().unwrap_or_default();
        context.out.value(&json!({
            "dry_run": dry_run,
            "volumes": sum("volumes"),
            "first": answers.first().and_then(|first| first.get("first")).cloned().unwrap_or_default(),
            "needles": sum("needles"),
            "size_bytes": sum("size_bytes"),
            "lacking": sum("lacking"),
            "left": last("left"),
            "left_first": last("left_first"),
            "more": last("more"),
            "servers": last("servers"),
            "silent": last("silent"),
        }))?;
        return Ok(());
    }
    for line in answers.iter().flat_map(|answer| lines(answer, dry_run)) {
        context.out.line(format_args!("{line}"))?;
    }
    Ok(())
}

fn lines(answer: &Value, dry_run: bool) -> Vec<String> {
    let mut lines = Vec::new();
    let servers = counted(number(answer, "servers"), "volume server", "volume servers");
    let count = number(answer, "volumes");
    if count == 0 {
        lines.push(format!("{servers} are heard, and have no volume that the masters know nothing of"));
    } else {
        let first: Vec<String> = list(answer, &["first"]).iter().map(ToString::to_string).collect();
        let more = if count > first.len() as u64 { ", …" } else { "" };
        let does = if dry_run { "would be" } else { "are" };
        lines.push(format!(
            "{} on {servers} {does} entered in the masters' map: {}{more}; {} needles, {}",
            counted(count, "volume", "volumes"),
            first.join(", "),
            text(answer, "needles"),
            size(answer, "size_bytes"),
        ));
    }
    if answer.get("more").and_then(Value::as_bool) == Some(true) {
        lines.push("there are more: they come after these".to_owned());
    }
    if number(answer, "lacking") > 0 {
        lines.push(format!(
            "{} of them have fewer copies than they should. Bring back the volume servers that are missing, and ask again; what then still \
             lacks copies: `hay volume repair --all`",
            text(answer, "lacking")
        ));
    }
    if dry_run && count > 0 {
        lines.push(
            "masters know only volume servers that have reported to them: if one is missing here, start it first".to_owned(),
        );
    }
    let silent: Vec<&str> = list(answer, &["silent"]).iter().filter_map(Value::as_str).collect();
    if !silent.is_empty() {
        lines.push(format!("not heard, so what they have is not known: {}", silent.join(", ")));
    }
    for left in list(answer, &["left_first"]) {
        lines.push(format!("volume {} is left alone: {}", text(left, "volume"), text(left, "reason")));
    }
    let (left, named) = (number(answer, "left"), list(answer, &["left_first"]).len() as u64);
    if left > named {
        lines.push(format!("{} more are left alone", left - named));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::scripted::{Act, answer, play};

    async fn run(answers: &[&str], which: (bool, bool)) -> Vec<String> {
        let acts = answers.iter().map(|body| Act::Answer(answer("200 OK", "", body.as_bytes())));
        let (client, log) = play(acts.collect()).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        assert_eq!(adopt_volumes(which, true, context).await, Ok(Exit::Ok));
        let log = log.lock();
        log.iter().map(|asked| asked.head.lines().next().unwrap_or_default().to_owned()).collect()
    }

    #[tokio::test]
    async fn what_servers_have_is_shown_first_and_entered_until_nothing_is_left() {
        let (some, last) = (r#"{"volumes":2,"more":true}"#, r#"{"volumes":1,"more":false}"#);
        let dry = "POST /api/nfs/volumes/adopt?dry_run=true HTTP/1.1";
        let wet = "POST /api/nfs/volumes/adopt?dry_run=false HTTP/1.1";
        assert_eq!(run(&[some, some, last], (false, false)).await, [dry, wet, wet]);
        assert_eq!(run(&[some], (true, false)).await, [dry]);
        assert_eq!(run(&[r#"{"volumes":0}"#], (false, false)).await, [dry], "nobody is asked about nothing");
        let merge = dry.replace("true", "true&merge=true");
        assert_eq!(run(&[some], (true, true)).await, [merge]);
    }

    #[tokio::test]
    async fn skipped_volumes_are_a_failure_except_in_a_dry_run() {
        let (none, some) = (r#"{"volumes":0,"left":1}"#, r#"{"volumes":1,"left":1}"#);
        for (body, dry_run, exit) in
            [(none, false, Exit::Failed), (some, false, Exit::Partial), (some, true, Exit::Ok)]
        {
            let act = || Act::Answer(answer("200 OK", "", body.as_bytes()));
            let (client, _) = play(vec![act(), act()]).await;
            let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
            assert_eq!(adopt_volumes((dry_run, false), true, context).await, Ok(exit));
        }
    }

    #[test]
    fn what_is_missing_or_left_alone_is_said() {
        let answer = json!({
            "volumes": 3, "first": [1, 2], "needles": 40, "size_bytes": 2048, "lacking": 1, "left": 3, "more": false, "servers": 2,
            "left_first": [{ "volume": 9, "reason": "they differ" }], "silent": ["c:1"],
        });
        let lines = lines(&answer, true);
        assert_eq!(
            lines[0],
            "3 volumes on 2 volume servers would be entered in the masters' map: 1, 2, …; 40 needles, 2.0 KiB"
        );
        assert!(lines[1].starts_with("1 of them have fewer copies"), "{lines:?}");
        assert!(lines[2].contains("if one is missing here"), "{lines:?}");
        assert_eq!(lines[3], "not heard, so what they have is not known: c:1");
        assert_eq!(lines[4..], ["volume 9 is left alone: they differ", "2 more are left alone"]);
    }
}
