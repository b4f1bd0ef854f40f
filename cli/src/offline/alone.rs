//! `hay cluster go-on-alone`: forced single-member recovery after a permanent loss of quorum.

use std::path::Path;
use std::time::UNIX_EPOCH;

use hay_command::{Exit, Output, Stop};
use hay_common::clock::SharedClock;
use hay_common::disk::RealDisk;
use hay_common::ids::MemberId;
use hay_common::random::SharedRandom;
use hay_common::units::{counted, show_time};
use hay_consensus::Survivor;
use hay_server::directory::DataDirectory;
use serde_json::json;
use tokio::net::TcpStream;

use crate::ask::confirm;
use crate::flags::AloneArgs;
use crate::limits::LOST_MEMBER_ASKED;

/// The role that a data directory belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Master,
    Filer,
}

impl Role {
    fn name(self) -> &'static str {
        match self {
            Self::Master => "master",
            Self::Filer => "filer",
        }
    }

    fn of(dir: &Path) -> Result<Self, Stop> {
        let has = |role: Self| dir.join(role.name()).is_dir();
        let text = match (has(Self::Master), has(Self::Filer)) {
            (true, false) => return Ok(Self::Master),
            (false, true) => return Ok(Self::Filer),
            (true, true) => "is the directory of a whole server, which is alone anyway",
            (false, false) => "is the directory of no master and of no filer: name what `--dir` says of it",
        };
        Err(Stop::usage(format!("{} {text}", dir.display())))
    }

    /// The directory of the role's Raft log.
    fn log(self, dir: &Path) -> std::path::PathBuf {
        match self {
            Self::Master => dir.join("master/log"),
            Self::Filer => dir.join("filer/raft/log"),
        }
    }
}

/// Makes a surviving master or filer the only member of its group.
pub async fn go_on_alone(
    args: AloneArgs,
    out: Output,
    (random, clock): (SharedRandom, SharedClock),
) -> Result<Exit, Stop> {
    let role = Role::of(&args.dir)?;
    let chain = |error: anyhow::Error| Stop::local(format!("{error:#}"));
    // Hold the lock throughout, so that the server cannot be started meanwhile.
    let directory = DataDirectory::open(&RealDisk, &args.dir).map_err(|error| chain(error.into()))?;
    let (dir, disk) = (directory.join(role.name()), RealDisk::shared());
    // Read the time first, because opening the log may write to it.
    let written_ms = last_written_ms(&role.log(&args.dir));
    let go = async |is_meant: bool| match role {
        Role::Master => {
            let random = is_meant.then_some(random.as_ref());
            hay_master::go_on_alone(&dir, &disk, random).await.map_err(|error| chain(error.into()))
        }
        Role::Filer => {
            let given = is_meant.then_some((random.as_ref(), clock.as_ref()));
            hay_filer::go_on_alone(&dir, &disk, given).await.map_err(|error| chain(error.into()))
        }
    };
    let survivor = go(false).await?;
    let is_done = survivor.others.is_empty();
    let answering = answering(&survivor.others).await;
    if !args.dry_run && !is_done {
        for line in before(role, &survivor, written_ms) {
            out.note(format_args!("{line}"));
        }
        if !answering.is_empty() && !args.although_others_answer {
            return Err(Stop { code: "others_answer".into(), ..Stop::local(not_lost(role, &answering)) });
        }
        let question = format!("Are these {}s lost for good, and shall this one go on alone?", role.name());
        let unasked = "what only the others had is lost, and there is no terminal to ask on: add --yes";
        confirm(args.yes, &question, unasked, "nothing was changed")?;
        go(true).await?;
    }
    if out.json() {
        let others = survivor.others.iter();
        out.value(&json!({
            "dry_run": args.dry_run,
            "role": role.name(),
            "member": survivor.member.to_string(),
            "last_entry": survivor.last.index,
            "term": survivor.last.term,
            "last_written": written_ms.map(show_time),
            "had_vote": survivor.is_voter,
            "answering": answering,
            "removed": others.map(|(id, address)| json!({ "id": id.to_string(), "address": address })).collect::<Vec<_>>(),
        }))?;
        return Ok(Exit::Ok);
    }
    if is_done {
        out.line(format_args!(
            "this {} is the only one of its group already: start it as before",
            role.name()
        ))?;
    } else if args.dry_run {
        let warning = (!answering.is_empty()).then(|| not_lost(role, &answering));
        let mut lines = before(role, &survivor, written_ms).into_iter().chain(warning);
        lines.try_for_each(|line| out.line(format_args!("{line}")))?;
    } else {
        after(role).iter().try_for_each(|line| out.line(format_args!("{line}")))?;
    }
    Ok(Exit::Ok)
}

/// Returns the addresses of supposedly lost members that accept connections. Silence does not prove a loss,
/// but a response disproves it.
async fn answering(others: &[(MemberId, String)]) -> Vec<String> {
    let ask = async |address: &String| {
        let connected = tokio::time::timeout(LOST_MEMBER_ASKED, TcpStream::connect(address)).await;
        matches!(connected, Ok(Ok(_))).then(|| address.clone())
    };
    let asked = futures::future::join_all(others.iter().map(|(_, address)| ask(address)));
    asked.await.into_iter().flatten().collect()
}

fn not_lost(role: Role, answering: &[String]) -> String {
    let name = role.name();
    format!(
        "{}: SOMETHING ANSWERS THERE. If it is one of these {name}s it is not lost: start the others again instead, for two groups would both \
         take writes. If it is a new one, stop it until this one runs. If it is something else: --although-others-answer",
        answering.join(", ")
    )
}

/// The latest modification time of the log's files, in milliseconds since the Unix epoch.
fn last_written_ms(log: &Path) -> Option<u64> {
    let files = std::fs::read_dir(log).ok()?.filter_map(Result::ok);
    let times =
        files.filter_map(|file| file.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok());
    times.max().and_then(|time| u64::try_from(time.as_millis()).ok())
}

fn before(role: Role, survivor: &Survivor, written_ms: Option<u64>) -> Vec<String> {
    let name = role.name();
    let when = written_ms.map(|ms| format!(", written to last at {}", show_time(ms))).unwrap_or_default();
    let mut lines =
        vec![format!("{name} {}: its log ends with entry {}{when}", survivor.member, survivor.last.index)];
    if !survivor.is_voter {
        lines
            .push(format!("it had no vote: look whether a {name} that had one is left, which may know more"));
    }
    let others = survivor.others.iter().map(|(id, address)| format!("{address} ({id})"));
    lines.push(format!(
        "{} would belong to its group no more, for good: {}",
        counted(survivor.others.len() as u64, name, &format!("{name}s")),
        others.collect::<Vec<_>>().join(", ")
    ));
    lines.push("what was acknowledged after that entry, by the others alone, is lost".to_owned());
    lines
}

fn after(role: Role) -> Vec<String> {
    let name = role.name();
    let mut lines = vec![format!(
        "this {name} goes on alone: start it as before. Never start one of the others with its old directory; with empty ones they join it, \
         and count once `hay cluster add-{name}` gave them a vote"
    )];
    lines.push(match role {
        Role::Master => "when the volume servers are there: `hay cluster adopt-volumes --dry-run` says whether the lost masters had made \
                         volumes that it does not know"
            .to_owned(),
        Role::Filer => "run `hay fsck --cluster` before anybody deletes the originals of what is put now: it names contents that are gone. \
                        What only the lost filers knew of stays in the volumes until `hay filer backup --release`"
            .to_owned(),
    });
    lines
}

#[cfg(test)]
mod tests {
    use hay_consensus::Position;

    use super::*;

    #[test]
    fn only_the_directory_of_one_master_or_filer_is_taken() {
        let dir = tempfile::tempdir().unwrap();
        let refused = |dir: &Path| Role::of(dir).unwrap_err().message;
        assert!(refused(dir.path()).contains("no master"));
        std::fs::create_dir(dir.path().join("master")).unwrap();
        assert_eq!(Role::of(dir.path()), Ok(Role::Master));
        std::fs::create_dir(dir.path().join("filer")).unwrap();
        assert!(refused(dir.path()).contains("whole server"));
    }

    #[tokio::test]
    async fn a_member_that_answers_is_not_lost() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let there = listener.local_addr().unwrap().to_string();
        let others = [(MemberId(8), there.clone()), (MemberId(9), "nonsense".to_owned())];
        assert_eq!(answering(&others).await, std::slice::from_ref(&there));
        assert!(not_lost(Role::Master, &[there]).contains("--although-others-answer"));
        drop(listener);
        assert_eq!(answering(&others).await, Vec::<String>::new());
    }

    #[test]
    fn what_is_lost_is_said_before_anybody_is_asked() {
        let survivor = Survivor {
            member: MemberId(7),
            last: Position { index: 90, term: 3 },
            is_voter: false,
            others: vec![(MemberId(8), "b:1".to_owned()), (MemberId(9), "c:1".to_owned())],
        };
        let lines = before(Role::Filer, &survivor, Some(0));
        assert_eq!(
            lines[0],
            format!("filer 7: its log ends with entry 90, written to last at {}", show_time(0))
        );
        assert!(lines[1].contains("no vote"), "{lines:?}");
        assert_eq!(lines[2], "2 filers would belong to its group no more, for good: b:1 (8), c:1 (9)");
        assert!(lines[3].contains("is lost"));
    }
}
