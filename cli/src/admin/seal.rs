//! `hay volume seal`.

use hay_command::{Context, Exit, Stop};
use serde_json::{Value, json};

use super::fields::{size, text};
use crate::ask::confirm;

/// Seals volumes. Checks all of them before asking for confirmation, so a wrong id changes nothing.
pub async fn volume_seal(ids: &[u32], dry_run: bool, yes: bool, context: Context) -> Result<Exit, Stop> {
    let mut found = Vec::new();
    for id in ids {
        found.push(context.client.seal_volume(*id, true).await?);
    }
    if dry_run {
        return tell(&found, true, None, &context);
    }
    let names: Vec<String> = ids.iter().map(ToString::to_string).collect();
    let question = format!("Seal volume {} for good? Writers go to others.", names.join(", "));
    let unasked = "a sealed volume never takes writes again, and there is no terminal to ask on: add --yes";
    confirm(yes, &question, unasked, "nothing was sealed")?;
    let mut sealed = Vec::new();
    for id in ids {
        match context.client.seal_volume(*id, false).await.map_err(Stop::from) {
            Ok(volume) => sealed.push(volume),
            Err(stop) if sealed.is_empty() => return Err(stop),
            Err(stop) => return tell(&sealed, false, Some(&stop), &context),
        }
    }
    tell(&sealed, false, None, &context)
}

/// Prints the sealed volumes and the error, if any, that stopped the rest.
fn tell(volumes: &[Value], dry_run: bool, failed: Option<&Stop>, context: &Context) -> Result<Exit, Stop> {
    if let Some(stop) = failed {
        context.out.note(format_args!("hay: {}", stop.message));
    }
    if context.out.json() {
        let error = failed.map(|stop| json!({ "code": stop.code, "message": stop.message }));
        context.out.value(&json!({ "dry_run": dry_run, "volumes": volumes, "error": error }))?;
    } else {
        for volume in volumes {
            context.out.line(line(volume, dry_run))?;
        }
    }
    Ok(if failed.is_some() { Exit::Partial } else { Exit::Ok })
}

fn line(volume: &Value, dry_run: bool) -> String {
    let (id, state, needles) = (text(volume, "id"), text(volume, "state"), text(volume, "needles"));
    let holds = format!("{needles} needles, {}", size(volume, "size_bytes"));
    match (state.as_str(), dry_run) {
        ("sealed", true) => format!("volume {id} ({holds}) is sealed already"),
        (_, true) => format!("volume {id} ({holds}) would be sealed"),
        ("sealed", false) if needles == "0" => {
            format!("volume {id} is sealed; nothing was stored there, so it goes from the map")
        }
        ("sealed", false) => format!("volume {id} ({holds}) is sealed"),
        (_, false) => {
            format!(
                "volume {id} takes no more writes; not all its servers have said so yet: see `hay volume show {id}`"
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::scripted::{Act, answer, play};

    use super::*;

    #[tokio::test]
    async fn a_wrong_number_among_others_seals_nothing() {
        let well = br#"{"id":3,"state":"writable","needles":7,"size_bytes":900}"#;
        let missing = br#"{"error":{"code":"not_found","message":"volume 9 can't be sealed: there is no such volume"}}"#;
        let answers = [answer("200 OK", "", well), answer("404 Not Found", "", missing)];
        let (client, log) = play(answers.into_iter().map(Act::Answer).collect()).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        let stop = volume_seal(&[3, 9], false, true, context).await.unwrap_err();
        assert_eq!(stop.exit, Exit::NotFound);
        let asked: Vec<String> = log.lock().iter().map(|asked| asked.head.clone()).collect();
        assert!(
            asked.len() == 2 && asked.iter().all(|head| head.contains("/seal?dry_run=true ")),
            "{asked:?}"
        );
    }

    #[test]
    fn what_becomes_of_a_volume_is_said() {
        let volume = |state: &str, needles: u64| json!({ "id": 3, "state": state, "needles": needles, "size_bytes": 900 });
        assert_eq!(line(&volume("writable", 7), true), "volume 3 (7 needles, 900 B) would be sealed");
        assert_eq!(line(&volume("sealed", 7), true), "volume 3 (7 needles, 900 B) is sealed already");
        assert_eq!(line(&volume("sealed", 7), false), "volume 3 (7 needles, 900 B) is sealed");
        assert!(line(&volume("sealed", 0), false).contains("goes from the map"));
        assert!(line(&volume("writable", 7), false).contains("hay volume show 3"));
    }
}
