//! Decides the next step of a move from the recorded state of the directory and the database.
//!
//! Each move has an id, which both sides record before the switch. These are the final steps, each durable
//! before the next begins:
//!
//! ```text
//! into a database               active side   out of a database                   active side
//! 1. DIR/moved = N              files         1. DIR/moved = N, with in-postgres  database
//! 2. commit copy, inactive (N)  files         2. mark database inactive (N)       neither
//! 3. create DIR/in-postgres     neither       3. remove DIR/in-postgres           files
//! 4. mark database active       database
//! ```
//!
//! The two sides are thus never both active. While neither is, both hold the same rows, and the move can be
//! finished in either direction.

use uuid::Uuid;

use super::ConversionError;
use crate::postgres::{Holds, OpenError};

/// The recorded state of a filer's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Says {
    /// The directory holds metadata, active or not.
    pub has_files: bool,
    /// The directory is marked inactive in favour of a database.
    pub in_postgres: bool,
    /// The id of the last move.
    pub moved: Option<Uuid>,
}

/// The work that remains for a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// The move is already complete.
    Done,
    /// Copy all rows.
    Copy,
    /// Copy all rows, replacing a stale or never activated copy.
    Replace,
    /// Both sides have the rows and neither is active, so only the switch remains.
    Finish,
}

/// Why a move is impossible.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hindrance {
    /// The directory holds no active metadata.
    NoFiles,
    /// The directory already holds active metadata.
    FilesInUse,
    /// The database is empty.
    EmptyDatabase,
    /// The database already holds active metadata.
    DatabaseInUse,
    /// The database was exported to a different directory.
    Elsewhere,
}

impl Hindrance {
    pub fn into_error(self, dir: &std::path::Path) -> ConversionError {
        match self {
            Self::NoFiles => ConversionError::Nothing(dir.to_owned()),
            Self::FilesInUse => ConversionError::There(dir.to_owned()),
            Self::EmptyDatabase => ConversionError::Empty,
            Self::DatabaseInUse => OpenError::NotEmpty.into(),
            Self::Elsewhere => OpenError::Left.into(),
        }
    }
}

fn by_the_same(files: Says, left: Option<Uuid>) -> bool {
    files.has_files && left.is_some() && files.moved == left
}

/// Plans an import into the database.
pub(super) fn into_database(files: Says, database: Holds) -> Result<Step, Hindrance> {
    match database {
        _ if !files.has_files && !files.in_postgres => Err(Hindrance::NoFiles),
        Holds::Old(left) if !by_the_same(files, left) => Err(Hindrance::Elsewhere),
        Holds::Old(_) if files.in_postgres => Ok(Step::Finish),
        // The database holds an import that was never activated, or the stale source of an export to these
        // files.
        Holds::Old(_) => Ok(Step::Replace),
        Holds::All if files.in_postgres => Ok(Step::Done),
        Holds::All => Err(Hindrance::DatabaseInUse),
        Holds::Nothing if files.in_postgres => Err(Hindrance::NoFiles),
        Holds::Nothing => Ok(Step::Copy),
    }
}

/// Plans an export from the database.
pub(super) fn out_of_database(files: Says, database: Holds) -> Result<Step, Hindrance> {
    let in_use = files.has_files && !files.in_postgres;
    match database {
        Holds::Old(left) if by_the_same(files, left) => Ok(if in_use { Step::Done } else { Step::Finish }),
        _ if in_use => Err(Hindrance::FilesInUse),
        Holds::Old(_) => Err(Hindrance::Elsewhere),
        Holds::Nothing => Err(Hindrance::EmptyDatabase),
        Holds::All => Ok(Step::Copy),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: Says = Says { has_files: false, in_postgres: false, moved: None };
    const USED: Says = Says { has_files: true, in_postgres: false, moved: Some(Uuid::from_u128(1)) };
    /// A directory whose files are marked inactive.
    const NOTED: Says = Says { in_postgres: true, ..USED };
    /// The directory of a filer that has always used a database.
    const NEVER: Says = Says { has_files: false, in_postgres: true, moved: None };
    const OURS: Holds = Holds::Old(Some(Uuid::from_u128(1)));
    const OTHERS: Holds = Holds::Old(Some(Uuid::from_u128(2)));

    #[test]
    fn every_state_has_its_step() {
        use Hindrance::*;
        use Step::*;
        for (files, database, into, out) in [
            (NEW, Holds::Nothing, Err(NoFiles), Err(EmptyDatabase)),
            (NEW, Holds::All, Err(NoFiles), Ok(Copy)),
            (NEW, OTHERS, Err(NoFiles), Err(Elsewhere)),
            (NEW, Holds::Old(None), Err(NoFiles), Err(Elsewhere)),
            (USED, Holds::Nothing, Ok(Copy), Err(FilesInUse)),
            (USED, Holds::All, Err(DatabaseInUse), Err(FilesInUse)),
            (USED, OURS, Ok(Replace), Ok(Done)),
            (USED, OTHERS, Err(Elsewhere), Err(FilesInUse)),
            (USED, Holds::Old(None), Err(Elsewhere), Err(FilesInUse)),
            (NOTED, Holds::Nothing, Err(NoFiles), Err(EmptyDatabase)),
            (NOTED, Holds::All, Ok(Done), Ok(Copy)),
            (NOTED, OURS, Ok(Finish), Ok(Finish)),
            (NOTED, OTHERS, Err(Elsewhere), Err(Elsewhere)),
            (NEVER, Holds::All, Ok(Done), Ok(Copy)),
            (NEVER, Holds::Nothing, Err(NoFiles), Err(EmptyDatabase)),
            (NEVER, OTHERS, Err(Elsewhere), Err(Elsewhere)),
        ] {
            assert_eq!(into_database(files, database), into, "{files:?} into {database:?}");
            assert_eq!(out_of_database(files, database), out, "{files:?} out of {database:?}");
        }
    }

    /// After each step in the module's table, the same command can continue and at most one side is active.
    #[test]
    fn a_move_that_is_cut_off_anywhere_can_be_finished() {
        let is_used = |files: Says, database: Holds| {
            (u8::from(files.has_files && !files.in_postgres), u8::from(database == Holds::All))
        };
        let other = Says { moved: None, ..USED };
        let into = [
            (other, Holds::Nothing),
            (USED, Holds::Nothing),
            (USED, OURS),
            (NOTED, OURS),
            (NOTED, Holds::All),
        ];
        for (files, database) in into {
            assert!(into_database(files, database).is_ok(), "{files:?} {database:?}");
            let (files, database) = is_used(files, database);
            assert!(files + database <= 1);
        }
        let out =
            [(Says { moved: None, ..NOTED }, Holds::All), (NOTED, Holds::All), (NOTED, OURS), (USED, OURS)];
        for (files, database) in out {
            assert!(out_of_database(files, database).is_ok(), "{files:?} {database:?}");
            let (files, database) = is_used(files, database);
            assert!(files + database <= 1);
        }
    }
}
