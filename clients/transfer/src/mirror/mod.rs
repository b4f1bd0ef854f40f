//! Keeps a directory of a second store up to date.
//!
//! A mirror works in *rounds*. Each lists some paths in both stores, and makes the target equal to the source
//! there. A single run is one round over the whole directory.
//!
//! A mirror is an ordinary client of both stores, so each keeps its own users and quotas, and a stopped mirror never
//! delays the source. It copies in one direction, because two writable sites can diverge during an outage.
//!
//! A full comparison is a round that lists everything. With `--follow`, the mirror takes a cursor, runs a full
//! comparison, and then turns each change into a hint, a path at which the target may differ. A round copies the
//! source's current state, so repeating it is harmless, and an old deletion cannot remove a newer file. An idle mirror
//! lists nothing.
//!
//! Each file is replaced atomically, but the tree is not. Links and shared namespaces inside the source are not copied.
//! Writes carry `X-Haystore-No-Follow`, so a link that appears in the target cannot redirect them. If the target
//! resolves to `/` or `/shared`, the header has the value `mounts`, so the gateway also refuses changes in a shared
//! namespace, even one that was mounted after the listing. A target at or below `/shared/NAME` means whatever has that
//! path.
//!
//! The backlog is bounded: too many hints or failures become a full comparison, as does an expired cursor. Failing
//! paths are retried with backoff, and do not block the others.
//!
//! The target is complete up to the oldest change that is waiting, being copied or failing, and at most up to the last
//! read of the feed. A pending change keeps its time through renames. What the first comparison finds is of unknown
//! age, so there is no such time until all of that has arrived. The mirror reads the feed again before each status, so
//! `current` covers the changes that were made during a round.
//!
//! The feed applies the denials of bucket policies when it is read, so a cursor can pass a change that the mirror never
//! sees. A page therefore names the path of what it has `withheld`, and the mirror compares that path. A denied file
//! then fails, and is retried until the denial ends. Polling the policy would miss a short denial, and the mirror's
//! user may not read it.

mod background;
mod claim;
mod copies;
mod events;
pub(crate) mod fence;
mod follow;
mod labels;
mod listings;
mod pair;
mod position;
mod renames;
mod round;
mod single_run;
mod site;
mod state;

pub use self::copies::Applied;
pub use self::events::{Event, Observer, Status, Stop};
pub use self::fence::Refusal;
pub use self::follow::Follow;
pub use self::listings::{Listings, list_site};
pub use self::pair::{Mirror, Settings};
pub use self::round::Round;
pub use self::site::{POSITION_KEY, Site};
pub use self::state::StateFile;
