//! `hay audit …`.

use std::io::{self, Write};

use hay_command::{Context, Exit, Stop};
use hay_common::audit::{CLUSTER, Chain, Fault, Hash, Head, Noted, Sealed, Verifier};
use hay_http_client::{AuditFilter, AuditPage};
use serde_json::{Value, json};

use super::fields::{table, text};
use crate::flags::AuditListArgs;

/// Prints the matching audit records, one page at a time.
pub async fn audit_list(args: AuditListArgs, context: Context) -> Result<Exit, Stop> {
    let AuditListArgs { tenant, principal, since, until, path } = args;
    let wanted = AuditFilter { tenant, principal, since, until, path };
    let mut after = None;
    loop {
        let page = context.client.audit(&wanted, false, after.as_deref()).await?;
        print(&page.records, context.out.json())?;
        match page.next {
            Some(next) => after = Some(next),
            None => return Ok(Exit::Ok),
        }
    }
}

fn print(records: &[Value], json: bool) -> io::Result<()> {
    let mut lines = Vec::new();
    for record in records {
        if json {
            serde_json::to_writer(&mut lines, record)?;
        } else {
            lines.extend_from_slice(line(record).as_bytes());
        }
        lines.push(b'\n');
    }
    io::stdout().lock().write_all(&lines)
}

fn line(record: &Value) -> String {
    let field = |name| text(record, name);
    // `text` renders a missing field as a dash.
    let tenant = Some(field("tenant")).filter(|tenant| tenant != "-").unwrap_or_else(|| "cluster".to_owned());
    if record.get("problem").is_some() {
        return format!("{tenant}  {}: see `hay audit verify`", field("problem"));
    }
    let times = Some(field("count")).filter(|count| count != "1").map(|count| format!(" ×{count}"));
    let times = times.unwrap_or_default();
    let detail = Some(field("detail")).filter(|detail| detail != "-").map(|detail| format!("  ({detail})"));
    let detail = detail.unwrap_or_default();
    format!(
        "{}  {tenant}  {}  {} {}  {}{times}{detail}",
        field("time"),
        field("principal"),
        field("action"),
        field("object"),
        field("outcome"),
    )
}

/// Verifies one tenant's audit chains, or all that the caller may see.
pub async fn audit_verify(tenant: Option<String>, heads: Vec<Head>, context: Context) -> Result<Exit, Stop> {
    let wanted = AuditFilter { tenant, ..AuditFilter::default() };
    let mut verified = Verified { noted: Noted::new(heads), under_way: None, chains: Vec::new() };
    let mut after = None;
    loop {
        let page = context.client.audit(&wanted, true, after.as_deref()).await?;
        after = page.next.clone();
        verified.add(page)?;
        if after.is_none() {
            break;
        }
    }
    let missing: Vec<Head> = verified.noted.missing().collect();
    if context.out.json() {
        let missing: Vec<String> = missing.iter().map(ToString::to_string).collect();
        let chains = verified.chains.iter().map(Seen::json).collect::<Vec<_>>();
        context.out.value(&json!({ "chains": chains, "missing": missing }))?;
    } else {
        let mut rows = table(&["TENANT", "ABOUT", "FROM", "TO", "STATE"]);
        for seen in &verified.chains {
            let state = seen.fault.map_or_else(|| "whole".to_owned(), |fault| fault.to_string());
            let (from, to) = (seen.dropped.number + 1, seen.head.number);
            rows.add_row([
                seen.tenant(),
                seen.chain.stream.name().to_owned(),
                from.to_string(),
                to.to_string(),
                state,
            ]);
        }
        context.out.line(format_args!("{}", rows.trim_fmt()))?;
        for head in &missing {
            context.out.note(format_args!(
                "hay: no log has record {head}: it or one before it was changed, it was cut off, or it is not kept any more"
            ));
        }
    }
    let is_whole = missing.is_empty() && verified.chains.iter().all(|seen| seen.fault.is_none());
    Ok(if is_whole { Exit::Ok } else { Exit::Failed })
}

/// The result of verifying one chain to its end.
struct Seen {
    chain: Chain,
    dropped: Head,
    head: Head,
    fault: Option<Fault>,
}

impl Seen {
    fn tenant(&self) -> String {
        if self.chain.tenant == CLUSTER { "cluster".to_owned() } else { self.chain.tenant.to_string() }
    }

    fn json(&self) -> Value {
        json!({
            "tenant": (self.chain.tenant != CLUSTER).then_some(self.chain.tenant),
            "stream": self.chain.stream,
            "dropped": self.dropped.to_string(),
            "head": self.head.to_string(),
            "problem": self.fault.map(|fault| fault.to_string()),
        })
    }
}

struct Verified {
    noted: Noted,
    /// The chain that continues on the next page.
    under_way: Option<(Chain, Verifier)>,
    chains: Vec<Seen>,
}

impl Verified {
    fn add(&mut self, page: AuditPage) -> Result<(), Stop> {
        let mut records = page.records.iter();
        for part in page.chains {
            let chain = Chain { tenant: part.tenant.unwrap_or(CLUSTER), stream: part.stream };
            let (dropped, head): (Head, Head) = (parsed(&part.dropped)?, parsed(&part.head)?);
            let mut verifier = match self.under_way.take() {
                Some((begun, mut verifier)) if begun == chain => {
                    verifier.pass(dropped);
                    verifier
                }
                _ => Verifier::after(chain, dropped),
            };
            self.noted.see(&dropped);
            for record in records.by_ref().take(part.records) {
                let sealed = sealed(record)?;
                if let Some(record) = verifier.take(&sealed) {
                    self.noted.see(&Head { number: record.number, hash: sealed.hash });
                }
            }
            if part.end {
                let fault = verifier.end(head).err();
                self.chains.push(Seen { chain, dropped, head, fault });
            } else {
                self.under_way = Some((chain, verifier));
            }
        }
        Ok(())
    }
}

fn unreadable() -> Stop {
    Stop::local("the server's answer can't be verified: it is of another version than this program")
}

fn parsed(head: &str) -> Result<Head, Stop> {
    head.parse().map_err(|_| unreadable())
}

fn sealed(record: &Value) -> Result<Sealed, Stop> {
    let bytes = |name: &str| {
        let text = record.get(name).and_then(Value::as_str).ok_or_else(unreadable)?;
        hex::decode(text).map_err(|_| unreadable())
    };
    let hash = |name: &str| -> Result<Hash, Stop> { bytes(name)?.try_into().map_err(|_| unreadable()) };
    Ok(Sealed { before: hash("before")?, hash: hash("hash")?, record: bytes("record")? })
}

#[cfg(test)]
mod tests {
    use hay_command::Output;
    use hay_common::audit::{Action, Event, Outcome, Stream};
    use hay_common::clock::SystemClock;
    use hay_http_client::scripted::{Act, answer, play};

    use super::*;

    const CHAIN: Chain = Chain { tenant: CLUSTER, stream: Stream::Deeds };

    fn event(object: &str) -> Event {
        Event {
            principal: None,
            action: Action::BeginBackup,
            object: object.to_owned(),
            entry: None,
            detail: String::new(),
            outcome: Outcome::Done,
            count: 1,
            request: None,
            other: None,
        }
    }

    fn page(records: &[Sealed], (dropped, head): (Head, Head), next: Option<&str>) -> Act {
        let proof = |sealed: &Sealed| {
            let hex = |bytes: &[u8]| hex::encode(bytes);
            json!({ "before": hex(&sealed.before), "hash": hex(&sealed.hash), "record": hex(&sealed.record) })
        };
        let chain = json!({
            "tenant": null, "stream": "deeds", "dropped": dropped.to_string(), "head": head.to_string(),
            "records": records.len(), "end": next.is_none(),
        });
        let records: Vec<Value> = records.iter().map(proof).collect();
        let body = json!({ "records": records, "chains": [chain], "next": next }).to_string();
        Act::Answer(answer("200 OK", "", body.as_bytes()))
    }

    async fn verify(script: Vec<Act>, noted: &[Head]) -> Exit {
        let (client, _) = play(script).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        audit_verify(None, noted.to_vec(), context).await.unwrap()
    }

    #[tokio::test]
    async fn a_log_is_verified_over_its_pages_and_against_what_was_noted() {
        let none = Head::of_none(CHAIN);
        let mut heads = vec![none];
        let mut head = none;
        let mut records = Vec::new();
        for n in 0..5 {
            records.push(head.seal(CHAIN, n, event(&n.to_string())));
            heads.push(head);
        }
        let pages = |records: &[Sealed], head| {
            vec![page(&records[..2], (none, head), Some("00")), page(&records[2..], (none, head), None)]
        };
        assert_eq!(verify(pages(&records, head), &[heads[1], heads[4]]).await, Exit::Ok);
        // Some records expired between the two pages.
        let later =
            vec![page(&records[..2], (none, head), Some("00")), page(&records[4..], (heads[4], head), None)];
        assert_eq!(verify(later, &[]).await, Exit::Ok);
        let mut without = records.clone();
        without.remove(2);
        assert_eq!(verify(pages(&without, head), &[]).await, Exit::Failed);
        // Truncating the chain and rewinding its head can be detected only with a saved head.
        assert_eq!(verify(pages(&records[..4], heads[4]), &[]).await, Exit::Ok);
        assert_eq!(verify(pages(&records[..4], heads[4]), &[head]).await, Exit::Failed);
    }

    #[test]
    fn a_line_says_who_did_what() {
        let record = json!({
            "tenant": null, "time": "2026-01-31T08:15:30.123Z", "principal": null, "action": "read", "object": "a\u{1b}b",
            "outcome": "forbidden", "count": 300, "detail": "",
        });
        assert_eq!(line(&record), "2026-01-31T08:15:30.123Z  cluster  -  read a\\u{1b}b  forbidden ×300");
    }
}
