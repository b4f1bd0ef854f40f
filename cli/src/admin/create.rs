//! `hay volume create`.

use hay_command::{Context, Exit, Stop};
use serde_json::{Value, json};

use super::fields::{list, text};
use crate::flags::Contents;

/// Creates `count` writable volumes of one size class, or of each class.
pub async fn volume_create(contents: Option<Contents>, count: u32, context: Context) -> Result<Exit, Stop> {
    let classes = match contents {
        Some(only) => vec![only],
        None => vec![Contents::Small, Contents::Large],
    };
    let mut made: Vec<Value> = Vec::new();
    let mut failed = None;
    for class in classes {
        match context.client.create_volumes(class.name(), count).await.map_err(Stop::from) {
            Ok(answer) => made.extend_from_slice(list(&answer, &["volumes"])),
            Err(stop) if made.is_empty() => return Err(stop),
            Err(stop) => failed = Some(stop),
        }
    }
    if let Some(stop) = &failed {
        context.out.note(format_args!("hay: {}", stop.message));
    }
    if context.out.json() {
        let error = failed.as_ref().map(|stop| json!({ "code": stop.code, "message": stop.message }));
        context.out.value(&json!({ "volumes": made, "error": error }))?;
    } else {
        for volume in &made {
            context.out.line(line(volume))?;
        }
    }
    Ok(if failed.is_some() { Exit::Partial } else { Exit::Ok })
}

fn line(volume: &Value) -> String {
    let (id, class) = (text(volume, "id"), text(volume, "class"));
    let servers: Vec<String> =
        list(volume, &["members"]).iter().map(|member| text(member, "address")).collect();
    let is = if text(volume, "state") == "creating" { "is being made" } else { "is made" };
    format!("volume {id} for {class} contents {is} on {}", servers.join(", "))
}

#[cfg(test)]
mod tests {
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::scripted::{Act, answer, play};

    use super::*;

    #[tokio::test]
    async fn one_of_each_class_is_made_and_what_was_made_is_told_though_the_rest_fails() {
        let made =
            br#"{"volumes":[{"id":5,"class":"small","state":"writable","members":[{"address":"a:1"}]}]}"#;
        let refused = br#"{"error":{"code":"precondition_failed","message":"0 of 1 volumes could be made"}}"#;
        let answers = [answer("200 OK", "", made), answer("412 Precondition Failed", "", refused)];
        let (client, log) = play(answers.into_iter().map(Act::Answer).collect()).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        assert_eq!(volume_create(None, 1, context).await, Ok(Exit::Partial));
        let asked: Vec<String> = log.lock().iter().map(|asked| asked.head.clone()).collect();
        assert!(asked[0].starts_with("POST /api/nfs/volumes?class=small&count=1 "), "{asked:?}");
        assert!(asked[1].starts_with("POST /api/nfs/volumes?class=large&count=1 "), "{asked:?}");
        let volume =
            json!({ "id": 5, "class": "small", "state": "creating", "members": [{ "address": "a:1" }] });
        assert_eq!(line(&volume), "volume 5 for small contents is being made on a:1");
    }
}
