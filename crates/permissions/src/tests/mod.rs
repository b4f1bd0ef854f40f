mod haystore;
mod limits;
mod memory;
mod models;
mod random;
mod reference;

use crate::tuple::{Grant, Id, Kind, Object, Relation, Subject, Tuple, Userset};

fn id(number: u8) -> Id {
    let mut bytes = [0; 16];
    bytes[15] = number;
    Id(bytes)
}

fn object(kind: Kind, number: u8) -> Object {
    Object { kind, id: id(number) }
}

fn set(object: Object, relation: Relation) -> Userset {
    Userset { object, relation }
}

/// Returns `object#relation@subject` with no expiry.
fn tuple(object: Object, relation: Relation, subject: Subject) -> (Tuple, Grant) {
    (Tuple { userset: set(object, relation), subject }, Grant::default())
}
