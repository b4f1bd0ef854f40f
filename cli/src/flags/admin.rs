//! Flags of the commands that look at the cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use hay_common::units::parse_duration;

/// `hay cluster …`.
#[derive(Debug, Clone, Subcommand)]
pub enum ClusterCommand {
    /// Masters, volume servers and metadata at a glance
    #[command(after_help = "Examples:\n  hay cluster status\n  hay cluster status --json | jq .nodes")]
    Status,
    /// The masters and the filers: who leads, who votes, who follows
    #[command(
        after_help = "Examples:\n  hay cluster members\n  hay cluster members --json | jq '.masters[] | select(.voter)'"
    )]
    Members,
    /// Give a vote to a master that only follows so far
    #[command(after_help = "\
Examples:
  hay master --dir /srv/master --cluster-key /etc/haystore/cluster.key \\
      --insecure-no-tls --listen 10.0.0.4:7001 --replicas 2 \\
      --peers 10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001,10.0.0.4:7001
  hay cluster add-master 10.0.0.4:7001

Give all other processes the new list of masters first. A new master, or one that comes back with an empty directory, joins
by itself and follows: it counts for nothing until it is added. It must have caught up first: `hay cluster members` says
what it lacks.")]
    AddMaster {
        /// Its id, or its address
        master: String,
        /// Only say whether it could be done
        #[arg(long)]
        dry_run: bool,
    },
    /// Take a master out of the cluster, for good
    #[command(after_help = "\
Examples:
  hay cluster remove-master 10.0.0.2:7001 --dry-run
  hay cluster remove-master 5410963128433151716 --yes

Not done where those that are left would have no majority that answers. Add its successor first. What is removed must not
be started again with its directory; with an empty one it joins as a new master.")]
    RemoveMaster {
        /// Its id, or its address
        master: String,
        /// Only say whether it could be done
        #[arg(long)]
        dry_run: bool,
        /// Do not ask
        #[arg(long, short)]
        yes: bool,
    },
    /// Give a vote to a filer that only follows so far
    #[command(after_help = "\
Examples:
  hay filer --dir /srv/filer --cluster-key /etc/haystore/cluster.key \\
      --insecure-no-tls --listen 10.0.0.24:7003 \\
      --gateway http://10.0.0.31:8080 \\
      --masters 10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001 \\
      --peers 10.0.0.21:7003,10.0.0.22:7003,10.0.0.23:7003,10.0.0.24:7003
  hay cluster add-filer 10.0.0.24:7003

Give the gateways the new list of filers first. A new filer, or one that comes back with an empty directory, joins by itself, is sent
the metadata and follows: it counts for nothing until it is added. It must have caught up first: `hay cluster members` says what
it lacks.")]
    AddFiler {
        /// Its id, or its address
        filer: String,
        /// Only say whether it could be done
        #[arg(long)]
        dry_run: bool,
    },
    /// Take a filer out of the cluster, for good
    #[command(after_help = "\
Examples:
  hay cluster remove-filer 10.0.0.22:7003 --dry-run
  hay cluster remove-filer 5410963128433151716 --yes

Not done where those that are left would have no majority that answers. Add its successor first. What is removed must not
be started again with its directory; with an empty one it joins as a new filer.")]
    RemoveFiler {
        /// Its id, or its address
        filer: String,
        /// Only say whether it could be done
        #[arg(long)]
        dry_run: bool,
        /// Do not ask
        #[arg(long, short)]
        yes: bool,
    },
    /// Forget a volume server that is gone for good and has no volume
    #[command(after_help = "\
Examples:
  hay cluster forget-server 10.0.0.9:7002 --dry-run
  hay cluster forget-server 10.0.0.9:7002 --yes

Not done while the server is heard, or as long as it has a part of any volume: `hay volume repair --all` brings what it held to
other servers. One that comes back after all is registered again.")]
    ForgetServer {
        // Named `server` it would be taken for the option of that name.
        /// Its id, or its address
        #[arg(value_name = "SERVER")]
        forgotten: String,
        /// Only say whether it could be done
        #[arg(long)]
        dry_run: bool,
        /// Do not ask
        #[arg(long, short)]
        yes: bool,
    },
    /// Enter volumes that servers have in the map of masters that know nothing of them: after all masters were lost
    #[command(after_help = "\
Examples:
  hay cluster adopt-volumes --dry-run
  hay cluster adopt-volumes --yes && hay cluster status
  hay cluster adopt-volumes --merge --dry-run

For when all masters have lost their disks and new ones were started with empty directories, or when one that was left goes on alone
(`hay cluster go-on-alone`). What volume servers have can't be read until then, and `hay cluster status` says so. Start all volume
servers first. The volumes are sealed: they are read, and writers go to new ones. Those of servers that come later are entered
when this is run again.

Where the new masters gave a number again before they had heard of the server that has its first volume, there are two volumes of that number, and the
status calls one of them left over. --merge makes one of both: what is in either can be read at once, and their servers complete each other. Until they have, no repair puts
another copy in the place of one of them. Do it after the others are entered. It takes in what repairs have left over, too: that costs room, and nothing else.

Never do it while the masters that made the volumes live somewhere: start those in the place of the new ones.")]
    AdoptVolumes {
        /// Only say what would be entered
        #[arg(long)]
        dry_run: bool,
        /// Merge what is left over under the numbers of other volumes into those
        #[arg(long)]
        merge: bool,
        /// Do not ask
        #[arg(long, short)]
        yes: bool,
    },
    /// Have the master or filer that is left of several go on alone, while it does not run: after the others were lost for good
    #[command(after_help = "\
Examples:
  hay cluster go-on-alone --dir /srv/haystore/master --dry-run
  hay cluster go-on-alone --dir /srv/haystore/filer --yes

For when so many are lost for good that those that are left are no majority. Of several that are left take the one whose log ends last:
--dry-run says where. It keeps all that it has; what only the lost ones had acknowledged is gone. Cut off, it is done by doing it again.

It refuses where one of the others answers: that one is not lost, and two groups would both take writes.

The others belong to its group no more: never start one of them again with its old directory. With empty ones they join as new ones do.
When it is a master, see `hay cluster adopt-volumes` afterwards.")]
    GoOnAlone(AloneArgs),
    /// Make the key that all processes of a new cluster share
    #[command(after_help = "\
Example:
  hay cluster new-key ./cluster.key

Whoever has this file can act as any part of the cluster: mode 0600, and a backup in a safe place.")]
    NewKey {
        /// Where; nothing may be there yet
        file: PathBuf,
    },
}

/// `hay cluster go-on-alone`.
#[derive(Debug, Clone, Args)]
pub struct AloneArgs {
    /// The directory of a master or filer that does not run
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Only say what it has, whom it would remove, and whether any of those answers
    #[arg(long)]
    pub dry_run: bool,
    /// Go on though something answers at the address of one that is lost: it is none of them
    #[arg(long)]
    pub although_others_answer: bool,
    /// Do not ask
    #[arg(long, short)]
    pub yes: bool,
}

/// `hay volume …`.
#[derive(Debug, Clone, Subcommand)]
pub enum VolumeCommand {
    /// All volumes
    #[command(after_help = "Examples:\n  hay volume list\n  hay volume list --lacking")]
    List {
        /// Only sealed ones that lack copies, or whose copies differ
        #[arg(long)]
        lacking: bool,
    },
    /// One volume
    #[command(after_help = "Example:\n  hay volume show 3")]
    Show {
        /// Its number
        id: u32,
    },
    /// Bring a sealed volume back to its number of copies: copies it to another server, or completes a copy where it is
    #[command(after_help = "\
Examples:
  hay volume repair 3 --dry-run
  hay volume repair 3 && hay volume show 3
  hay volume repair --all --yes
  hay volume repair 3 --give-up
  hay volume repair 3 --without 10.0.0.12:7002 --dry-run

It goes on in the background; `hay volume show` says which member is being filled or completed, and what keeps it from its
end. Asked again, it says what runs; what gets nowhere is then given up where another server can take over, and it says so.
No copy is given up that may be the only one of some content. `--all` begins up to 1,000 repairs, and says how to go on
with the rest.

After all masters were lost, two volumes may have had one number. Their servers complete each other then, and a server that is away is waited
for, as it may have what no other has. Only if it is lost for good, say so with --without: the volume goes on without what only it had.")]
    Repair {
        /// Its number
        #[arg(required_unless_present = "all", conflicts_with = "all")]
        id: Option<u32>,
        /// All that lack copies, or whose copies differ
        #[arg(long)]
        all: bool,
        /// Of those the ones behind this number
        #[arg(long, value_name = "ID", requires = "all", default_value_t = 0)]
        after: u32,
        /// End the repair that is under way: a copy that was there before stays what it was. What another server has got of a new one
        /// stays on its disk and counts for nothing
        #[arg(long, conflicts_with = "all")]
        give_up: bool,
        /// A volume server that is lost for good, by its id or its address: what only it had is given up
        #[arg(long, value_name = "SERVER", conflicts_with = "give_up")]
        without: Option<String>,
        /// Only say what would be done
        #[arg(long)]
        dry_run: bool,
        /// Do not ask
        #[arg(long, short)]
        yes: bool,
    },
    /// Make further volumes that take writes
    #[command(after_help = "\
Examples:
  hay volume create
  hay volume create --class small --count 4

The masters make volumes by themselves before they are needed. Further ones are for changes that hold for new volumes only: after
--replicas was raised, or servers were given racks and zones, make new ones, then seal the old ones. What is stored already stays in
as many copies as before. All that are asked for are made, or none; each server has up to 8 of a class.")]
    Create {
        /// For which contents: up to 256 KiB, or larger ones; without it as many of each
        #[arg(long)]
        class: Option<Contents>,
        /// How many
        #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=64))]
        count: u32,
    },
    /// Seal volumes for good: writers go to others
    #[command(after_help = "\
Examples:
  hay volume seal 3 --dry-run
  hay volume seal 3 4 --yes

A sealed volume is read as before, and never takes writes again; only sealed ones are compacted and repaired. Writers go to other
volumes without an error, and the masters make new ones where too few are left. One in which nothing was stored goes from the map.
Volumes are sealed by themselves when they are full, or a server of theirs fails.")]
    Seal {
        /// Their numbers
        #[arg(required = true, value_name = "ID")]
        ids: Vec<u32>,
        /// Only say whether it could be done
        #[arg(long)]
        dry_run: bool,
        /// Do not ask
        #[arg(long, short)]
        yes: bool,
    },
    /// Read volumes to their ends on every server that has them, and compare them with their checksums
    #[command(after_help = "\
Examples:
  hay volume verify 3 --wait
  hay volume verify --all --wait --json \\
      | jq '.volumes[].servers[] | select(.damaged > 0)'

It goes on in the background, slowly enough to leave the disks to others; servers do it by themselves, too (`--scrub-every`).
`hay volume show` says when a copy was last read to its end, and what was found. What is damaged is mended from other copies.

With --wait the exit code says what came of it:
  0  all copies are whole
  1  damage was found, even where it could be mended; or no server could do it
  6  some servers could not do it; what the others have read is whole")]
    Verify(ChoreArgs),
    /// Write sealed volumes anew without what was deleted, on every server that has them
    #[command(after_help = "\
Examples:
  hay volume compact 3 --wait
  hay volume compact --all

Servers do it by themselves where much of a volume is garbage; reads go on meanwhile. It needs room for the new file beside the old
one. `--all` leaves out volumes that take writes (`hay volume seal`) and those without garbage. The exit codes are those of
`hay volume verify`, for everything is read and compared. What `hay rm` removes is garbage an hour later (--gc-grace of the filer).")]
    Compact(ChoreArgs),
}

/// For which contents a volume is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Contents {
    /// Up to 256 KiB each
    Small,
    /// Larger ones
    Large,
}

impl Contents {
    /// As the interface calls it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Small => "small",
            Self::Large => "large",
        }
    }
}

/// `hay volume verify` and `hay volume compact`.
#[derive(Debug, Clone, Args)]
pub struct ChoreArgs {
    /// Their numbers
    #[arg(value_name = "ID", required_unless_present = "all", conflicts_with = "all")]
    pub ids: Vec<u32>,
    /// All for which there is anything to do, up to 1,000 at once
    #[arg(long)]
    pub all: bool,
    /// Of those the ones behind this number
    #[arg(long, value_name = "ID", requires = "all", default_value_t = 0)]
    pub after: u32,
    /// Show how far it is, and end with what came of it
    #[arg(long)]
    pub wait: bool,
}

/// `hay wait`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Example:
  hay server --dir ./data & hay wait --timeout 60s --pid $!

Waits for the credentials file too, where the server is at its first start.")]
pub struct WaitArgs {
    /// Give up after this time
    #[arg(long, default_value = "60s", value_parser = parse_duration, value_name = "TIME")]
    pub timeout: Duration,
    /// Give up at once when this process is gone
    #[arg(long, value_name = "PID")]
    pub pid: Option<u32>,
}

/// `hay completions`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Example:
  hay completions bash > ~/.local/share/bash-completion/completions/hay")]
pub struct CompletionsArgs {
    /// For which shell
    pub shell: clap_complete::Shell,
}
