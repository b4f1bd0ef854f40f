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

use crate::postgres::DatabaseState;

/// The recorded state of a filer's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DirState {
    /// The directory holds metadata, active or not.
    pub has_files: bool,
    /// The directory is marked inactive in favour of a database.
    pub in_postgres: bool,
    /// The id of the last move.
    pub moved: Option<Uuid>,
}

/// The work that remains for a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NextStep {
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
pub(super) enum Blocker {
    /// The directory holds no active metadata.
    NoFiles,
    /// The directory already holds active metadata.
    FilesInUse,
    /// The database is empty.
    EmptyDatabase,
    /// The database already holds active metadata.
    DatabaseInUse,
    /// The database was exported to a different directory.
    MovedElsewhere,
}

fn is_same_move(files: DirState, move_id: Option<Uuid>) -> bool {
    files.has_files && move_id.is_some() && files.moved == move_id
}

/// Plans an import into the database.
pub(super) fn into_database(files: DirState, database: DatabaseState) -> Result<NextStep, Blocker> {
    match database {
        _ if !files.has_files && !files.in_postgres => Err(Blocker::NoFiles),
        DatabaseState::Inactive(move_id) if !is_same_move(files, move_id) => Err(Blocker::MovedElsewhere),
        DatabaseState::Inactive(_) if files.in_postgres => Ok(NextStep::Finish),
        // The database holds an import that was never activated, or the stale source of an export to these
        // files.
        DatabaseState::Inactive(_) => Ok(NextStep::Replace),
        DatabaseState::Active if files.in_postgres => Ok(NextStep::Done),
        DatabaseState::Active => Err(Blocker::DatabaseInUse),
        DatabaseState::Empty if files.in_postgres => Err(Blocker::NoFiles),
        DatabaseState::Empty => Ok(NextStep::Copy),
    }
}

/// Plans an export from the database.
pub(super) fn out_of_database(files: DirState, database: DatabaseState) -> Result<NextStep, Blocker> {
    let in_use = files.has_files && !files.in_postgres;
    match database {
        DatabaseState::Inactive(move_id) if is_same_move(files, move_id) => {
            Ok(if in_use { NextStep::Done } else { NextStep::Finish })
        }
        _ if in_use => Err(Blocker::FilesInUse),
        DatabaseState::Inactive(_) => Err(Blocker::MovedElsewhere),
        DatabaseState::Empty => Err(Blocker::EmptyDatabase),
        DatabaseState::Active => Ok(NextStep::Copy),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: DirState = DirState { has_files: false, in_postgres: false, moved: None };
    const ACTIVE: DirState =
        DirState { has_files: true, in_postgres: false, moved: Some(Uuid::from_u128(1)) };
    /// A directory whose files are marked inactive.
    const INACTIVE: DirState = DirState { in_postgres: true, ..ACTIVE };
    /// The directory of a filer that has always used a database.
    const NEVER_LOCAL: DirState = DirState { has_files: false, in_postgres: true, moved: None };
    const OURS: DatabaseState = DatabaseState::Inactive(Some(Uuid::from_u128(1)));
    const OTHERS: DatabaseState = DatabaseState::Inactive(Some(Uuid::from_u128(2)));

    #[test]
    fn plan_covers_every_state() {
        use Blocker::*;
        use NextStep::*;
        for (files, database, into, out) in [
            (NEW, DatabaseState::Empty, Err(NoFiles), Err(EmptyDatabase)),
            (NEW, DatabaseState::Active, Err(NoFiles), Ok(Copy)),
            (NEW, OTHERS, Err(NoFiles), Err(MovedElsewhere)),
            (NEW, DatabaseState::Inactive(None), Err(NoFiles), Err(MovedElsewhere)),
            (ACTIVE, DatabaseState::Empty, Ok(Copy), Err(FilesInUse)),
            (ACTIVE, DatabaseState::Active, Err(DatabaseInUse), Err(FilesInUse)),
            (ACTIVE, OURS, Ok(Replace), Ok(Done)),
            (ACTIVE, OTHERS, Err(MovedElsewhere), Err(FilesInUse)),
            (ACTIVE, DatabaseState::Inactive(None), Err(MovedElsewhere), Err(FilesInUse)),
            (INACTIVE, DatabaseState::Empty, Err(NoFiles), Err(EmptyDatabase)),
            (INACTIVE, DatabaseState::Active, Ok(Done), Ok(Copy)),
            (INACTIVE, OURS, Ok(Finish), Ok(Finish)),
            (INACTIVE, OTHERS, Err(MovedElsewhere), Err(MovedElsewhere)),
            (NEVER_LOCAL, DatabaseState::Active, Ok(Done), Ok(Copy)),
            (NEVER_LOCAL, DatabaseState::Empty, Err(NoFiles), Err(EmptyDatabase)),
            (NEVER_LOCAL, OTHERS, Err(MovedElsewhere), Err(MovedElsewhere)),
        ] {
            assert_eq!(into_database(files, database), into, "{files:?} into {database:?}");
            assert_eq!(out_of_database(files, database), out, "{files:?} out of {database:?}");
        }
    }

    /// After each step in the module's table, the same command can continue and at most one side is active.
    #[test]
    fn interrupted_move_can_be_finished() {
        let is_used = |files: DirState, database: DatabaseState| {
            (u8::from(files.has_files && !files.in_postgres), u8::from(database == DatabaseState::Active))
        };
        let other = DirState { moved: None, ..ACTIVE };
        let into = [
            (other, DatabaseState::Empty),
            (ACTIVE, DatabaseState::Empty),
            (ACTIVE, OURS),
            (INACTIVE, OURS),
            (INACTIVE, DatabaseState::Active),
        ];
        for (files, database) in into {
            assert!(into_database(files, database).is_ok(), "{files:?} {database:?}");
            let (files, database) = is_used(files, database);
            assert!(files + database <= 1);
        }
        let out = [
            (DirState { moved: None, ..INACTIVE }, DatabaseState::Active),
            (INACTIVE, DatabaseState::Active),
            (INACTIVE, OURS),
            (ACTIVE, OURS),
        ];
        for (files, database) in out {
            assert!(out_of_database(files, database).is_ok(), "{files:?} {database:?}");
            let (files, database) = is_used(files, database);
            assert!(files + database <= 1);
        }
    }
}
