//! Keeps a directory of a second store up to date (docs/design/mirror.md).
//!
//! A mirror works in *rounds*. Each lists some paths in both stores, and makes the target equal to the source
//! there. A single run is one round over the whole directory.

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
