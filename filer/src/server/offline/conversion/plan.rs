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

fn is_same_move(dir: DirState, move_id: Option<Uuid>) -> bool {
    dir.has_files && move_id.is_some() && dir.moved == move_id
}

/// Plans an import into the database.
pub(super) fn into_database(dir: DirState, database: DatabaseState) -> Result<NextStep, Blocker> {
    match database {
        _ if !dir.has_files && !dir.in_postgres => Err(Blocker::NoFiles),
        DatabaseState::Inactive(move_id) if !is_same_move(dir, move_id) => Err(Blocker::MovedElsewhere),
        DatabaseState::Inactive(_) if dir.in_postgres => Ok(NextStep::Finish),
        // The database holds an import that was never activated, or the stale source of an export to these
        // files.
        DatabaseState::Inactive(_) => Ok(NextStep::Replace),
        DatabaseState::Active if dir.in_postgres => Ok(NextStep::Done),
        DatabaseState::Active => Err(Blocker::DatabaseInUse),
        DatabaseState::Empty if dir.in_postgres => Err(Blocker::NoFiles),
        DatabaseState::Empty => Ok(NextStep::Copy),
    }
}

/// Plans an export from the database.
pub(super) fn out_of_database(dir: DirState, database: DatabaseState) -> Result<NextStep, Blocker> {
    let in_use = dir.has_files && !dir.in_postgres;
    match database {
        DatabaseState::Inactive(move_id) if is_same_move(dir, move_id) => {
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
    const SAME_MOVE: DatabaseState = DatabaseState::Inactive(Some(Uuid::from_u128(1)));
    const OTHER_MOVE: DatabaseState = DatabaseState::Inactive(Some(Uuid::from_u128(2)));

    #[test]
    fn plan_covers_every_state() {
        use Blocker::*;
        use NextStep::*;
        for (dir, database, into, out) in [
            (NEW, DatabaseState::Empty, Err(NoFiles), Err(EmptyDatabase)),
            (NEW, DatabaseState::Active, Err(NoFiles), Ok(Copy)),
            (NEW, OTHER_MOVE, Err(NoFiles), Err(MovedElsewhere)),
            (NEW, DatabaseState::Inactive(None), Err(NoFiles), Err(MovedElsewhere)),
            (ACTIVE, DatabaseState::Empty, Ok(Copy), Err(FilesInUse)),
            (ACTIVE, DatabaseState::Active, Err(DatabaseInUse), Err(FilesInUse)),
            (ACTIVE, SAME_MOVE, Ok(Replace), Ok(Done)),
            (ACTIVE, OTHER_MOVE, Err(MovedElsewhere), Err(FilesInUse)),
            (ACTIVE, DatabaseState::Inactive(None), Err(MovedElsewhere), Err(FilesInUse)),
            (INACTIVE, DatabaseState::Empty, Err(NoFiles), Err(EmptyDatabase)),
            (INACTIVE, DatabaseState::Active, Ok(Done), Ok(Copy)),
            (INACTIVE, SAME_MOVE, Ok(Finish), Ok(Finish)),
            (INACTIVE, OTHER_MOVE, Err(MovedElsewhere), Err(MovedElsewhere)),
            (NEVER_LOCAL, DatabaseState::Active, Ok(Done), Ok(Copy)),
            (NEVER_LOCAL, DatabaseState::Empty, Err(NoFiles), Err(EmptyDatabase)),
            (NEVER_LOCAL, OTHER_MOVE, Err(MovedElsewhere), Err(MovedElsewhere)),
        ] {
            assert_eq!(into_database(dir, database), into, "{dir:?} into {database:?}");
            assert_eq!(out_of_database(dir, database), out, "{dir:?} out of {database:?}");
        }
    }

    /// After each step in the module's table, the same command can continue and at most one side is active.
    #[test]
    fn interrupted_move_can_be_finished() {
        let active_sides = |dir: DirState, database: DatabaseState| {
            (u8::from(dir.has_files && !dir.in_postgres), u8::from(database == DatabaseState::Active))
        };
        let other = DirState { moved: None, ..ACTIVE };
        let into = [
            (other, DatabaseState::Empty),
            (ACTIVE, DatabaseState::Empty),
            (ACTIVE, SAME_MOVE),
            (INACTIVE, SAME_MOVE),
            (INACTIVE, DatabaseState::Active),
        ];
        for (dir, database) in into {
            assert!(into_database(dir, database).is_ok(), "{dir:?} {database:?}");
            let (dir, database) = active_sides(dir, database);
            assert!(dir + database <= 1);
        }
        let out = [
            (DirState { moved: None, ..INACTIVE }, DatabaseState::Active),
            (INACTIVE, DatabaseState::Active),
            (INACTIVE, SAME_MOVE),
            (ACTIVE, SAME_MOVE),
        ];
        for (dir, database) in out {
            assert!(out_of_database(dir, database).is_ok(), "{dir:?} {database:?}");
            let (dir, database) = active_sides(dir, database);
            assert!(dir + database <= 1);
        }
    }
}
