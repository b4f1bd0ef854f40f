//! Keys and values of permissions: relationship tuples, indexed by object and by subject. See
//! [`super::keys`].
//!
//! ```text
//! Grant       │ tenant of the object │ object │ relation │ subject                → GrantRow
//! GrantIndex  │ tenant of the subject │ tenant of the object │ subject │ relation │ object → GrantIndexRow
//! GrantExpiry │ ms │ prefix of a Grant key, without its family byte    → empty: matching tuples expire at ms
//!
//! object: kind (1), id (16)    relation: 1
//! subject: 0 everybody │ 1 set: object, relation │ 2 object │ 3 principal: id
//! ```
//!
//! A *tuple* records that a subject has a relation, such as `viewer`, to an object. A grant's *holder* is the
//! tenant to which its grantee belongs.

use std::ops::Range;

use hay_common::ids::{PrincipalId, TenantId};
use hay_permissions::{Id, Kind, Object, Relation, Subject, Tuple, Userset};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::keys::{Family, ID_BYTES, Key, under};
use super::values::{DecodeRowError, Row, decode_extended, encode_extended};

/// The placeholder tenant of the subject `Everybody`.
pub const NO_TENANT: TenantId = TenantId(Uuid::nil());

/// First state-machine version in which a tuple has a [`Start`].
pub const START_SINCE: u8 = 29;

/// A point in the history of a tree. The default precedes all saved sets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Moment {
    /// In ms since the Unix epoch.
    pub ms: u64,
    /// The tree's newest saved set, which orders the moment exactly whatever the clocks show.
    pub last_set: u64,
}

impl Moment {
    /// Takes each field separately, because a clock can go back.
    pub fn latest(self, other: Self) -> Self {
        Self { ms: self.ms.max(other.ms), last_set: self.last_set.max(other.last_set) }
    }

    /// The same moment in another tree, whose sets have other ids. A set with the same timestamp counts as earlier,
    /// because timestamps stand still after a clock was set back.
    pub fn in_other_tree(self) -> Self {
        Self { ms: if self.ms == 0 { 0 } else { self.ms + 1 }, last_set: 0 }
    }
}

/// Which snapshots and trash items a tuple opens. Tuples from before [`START_SINCE`] have the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    /// It opens the sets that were saved after this.
    pub from: Moment,
    /// When an owner included earlier sets, or 0. A group's members of that time count from `from`.
    pub included_ms: u64,
    /// Directories that were moved under the grant until this time bring their earlier sets with them.
    pub moves_until_ms: u64,
}

impl Start {
    /// Whether this opens all that `other` opens.
    pub fn covers(self, other: Self) -> bool {
        self.from.latest(other.from) == other.from
            && self.included_ms >= other.included_ms
            && self.moves_until_ms >= other.moves_until_ms
    }
}

/// A tuple, keyed by its object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantRow {
    /// The tuple is valid only before this time, in ms.
    pub expires_ms: Option<u64>,
    /// The creation time, in ms.
    pub created_ms: u64,
    /// The principal that made the grant.
    pub granted_by: PrincipalId,
    /// The subject's tenant, or [`NO_TENANT`] for `Everybody`.
    pub holder: TenantId,
    /// The object's path at the time of the grant.
    pub path: String,
    #[serde(skip)]
    pub start: Start,
}

impl GrantRow {
    /// Whether the tuple has not expired at `now_ms`.
    pub fn holds(&self, now_ms: u64) -> bool {
        self.expires_ms.is_none_or(|end| now_ms < end)
    }
}

impl Row for GrantRow {
    const NAME: &'static str = "grant";
    const VERSION: u8 = 2;

    fn encode(&self) -> Vec<u8> {
        encode_extended(self, Some(self.start).filter(|start| *start != Start::default()))
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        let (row, start): (Self, Start) = decode_extended(bytes)?;
        Ok(Self { start, ..row })
    }
}

/// The same tuple, keyed by its subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantIndexRow {
    /// As in [`GrantRow`].
    pub expires_ms: Option<u64>,
}

impl Row for GrantIndexRow {
    const NAME: &'static str = "grant-index";
}

fn push_object(key: &mut Key, object: &Object) {
    key.push(object.kind as u8);
    key.extend_from_slice(&object.id.0);
}

fn push_subject(key: &mut Key, subject: &Subject) {
    match subject {
        Subject::Everybody => key.push(0),
        Subject::Set(set) => {
            key.push(1);
            push_object(key, &set.object);
            key.push(set.relation.0);
        }
        Subject::Object(object) => {
            key.push(2);
            push_object(key, object);
        }
        Subject::Principal(id) => {
            key.push(3);
            key.extend_from_slice(&id.0);
        }
    }
}

fn object_prefix(tenant: TenantId, object: &Object) -> Key {
    let mut key = vec![Family::Grant as u8];
    key.extend_from_slice(tenant.as_bytes());
    push_object(&mut key, object);
    key
}

/// The key of a tuple whose object belongs to `tenant`.
pub fn grant(tenant: TenantId, tuple: &Tuple) -> Key {
    let mut key = object_prefix(tenant, &tuple.userset.object);
    key.push(tuple.userset.relation.0);
    push_subject(&mut key, &tuple.subject);
    key
}

/// All tuples of an object.
pub fn grants_on(tenant: TenantId, object: &Object) -> Range<Key> {
    under(object_prefix(tenant, object))
}

/// All tuples of a tenant's files and directories.
pub fn grants_on_entries(tenant: TenantId) -> Range<Key> {
    under([grants_in(tenant).start.as_slice(), &[Kind::Entry as u8]].concat())
}

/// All tuples of a tenant's objects.
pub fn grants_in(tenant: TenantId) -> Range<Key> {
    under([&[Family::Grant as u8][..], tenant.as_bytes()].concat())
}

/// The tenant and the tuple in a key of [`grant`].
pub fn parse_grant(key: &[u8]) -> Option<(TenantId, Tuple)> {
    let (tenant, mut rest) = key.get(1..)?.split_at_checked(ID_BYTES)?;
    let userset = take_set(&mut rest)?;
    let subject = take_subject(&mut rest)?;
    rest.is_empty().then_some((TenantId::from_slice(tenant)?, Tuple { userset, subject }))
}

/// The by-subject key of a tuple whose subject belongs to `holder`.
pub fn subject_index(holder: TenantId, tenant: TenantId, tuple: &Tuple) -> Key {
    let mut key = subject_range(holder, tenant, &tuple.subject).start;
    key.push(tuple.userset.relation.0);
    push_object(&mut key, &tuple.userset.object);
    key
}

/// All tuples of one subject of `holder` in the tree of `tenant`, strongest relation first.
pub fn subject_range(holder: TenantId, tenant: TenantId, subject: &Subject) -> Range<Key> {
    let mut key = vec![Family::GrantIndex as u8];
    key.extend_from_slice(holder.as_bytes());
    key.extend_from_slice(tenant.as_bytes());
    push_subject(&mut key, subject);
    under(key)
}

/// The direct group memberships of a subject in its own tenant.
pub fn memberships(home: TenantId, subject: &Subject) -> Range<Key> {
    under([subject_range(home, home, subject).start.as_slice(), &[Relation::MEMBER.0]].concat())
}

/// All tuples of a tenant's subjects, in any tree.
pub fn holder_range(holder: TenantId) -> Range<Key> {
    under([&[Family::GrantIndex as u8][..], holder.as_bytes()].concat())
}

/// The tenant of the object, and the tuple, in a key of [`subject_index`].
pub fn parse_subject_index(key: &[u8]) -> Option<(TenantId, Tuple)> {
    let (tenant, mut rest) = key.get(1 + ID_BYTES..)?.split_at_checked(ID_BYTES)?;
    let subject = take_subject(&mut rest)?;
    let relation = Relation(take_byte(&mut rest)?);
    let object = take_object(&mut rest)?;
    let tuple = Tuple { userset: Userset { object, relation }, subject };
    rest.is_empty().then_some((TenantId::from_slice(tenant)?, tuple))
}

/// The key that schedules the removal, at `ms`, of all tuples whose [`grant`] key begins with `prefix`.
pub fn grant_expiry(ms: u64, prefix: &[u8]) -> Key {
    let mut key = vec![Family::GrantExpiry as u8];
    key.extend_from_slice(&ms.to_be_bytes());
    key.extend_from_slice(prefix.get(1..).unwrap_or_default());
    key
}

/// The range of tuples that a key of [`grant_expiry`] removes.
pub fn expiring_grants(key: &[u8]) -> Option<Range<Key>> {
    Some(under([&[Family::Grant as u8][..], key.get(1 + 8..)?].concat()))
}

fn take_byte(rest: &mut &[u8]) -> Option<u8> {
    let (first, tail) = rest.split_first()?;
    *rest = tail;
    Some(*first)
}

fn take_id(rest: &mut &[u8]) -> Option<Id> {
    let (id, tail) = rest.split_first_chunk()?;
    *rest = tail;
    Some(Id(*id))
}

fn take_object(rest: &mut &[u8]) -> Option<Object> {
    let kind = Kind::from_number(take_byte(rest)?)?;
    Some(Object { kind, id: take_id(rest)? })
}

fn take_set(rest: &mut &[u8]) -> Option<Userset> {
    let object = take_object(rest)?;
    Some(Userset { object, relation: Relation(take_byte(rest)?) })
}

fn take_subject(rest: &mut &[u8]) -> Option<Subject> {
    Some(match take_byte(rest)? {
        0 => Subject::Everybody,
        1 => Subject::Set(take_set(rest)?),
        2 => Subject::Object(take_object(rest)?),
        3 => Subject::Principal(take_id(rest)?),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use hay_common::ids::{EntryId, SessionId};

    use super::*;
    use crate::command::{Action, ClientCommand, Op, Proposal, TokenHash};
    use crate::permissions::{Grantee, PermissionChange, SetPermission};

    /// The sample tenant id, in hex.
    const T: &str = "11111111111141119111111111111111";
    /// The sample id of an entry, principal or session, in hex.
    const M: &str = "2222222222224222a222222222222222";

    /// The sample ids. `u128::MAX / 15 * digit` repeats one hex digit.
    fn ids() -> (TenantId, EntryId) {
        let repeated = |digit: u128| u128::MAX / 15 * digit;
        (TenantId::from_random(repeated(1)), EntryId::from_random(repeated(2)))
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|b| format!("{b:02x}")).collect()
    }

    #[test]
    fn golden_tuples() {
        let (tenant, entry) = ids();
        let object = Object { kind: Kind::Entry, id: Id(*entry.as_bytes()) };
        let userset = Userset { object, relation: Relation::VIEWER };
        let members = Object { kind: Kind::Tenant, id: Id(*tenant.as_bytes()) };
        let members = Userset { object: members, relation: Relation::MEMBER };
        for (subject, expected) in [
            (Subject::Everybody, "00".to_owned()),
            (Subject::Set(members), format!("0102{T}02")),
            (Subject::Object(object), format!("0201{M}")),
            (Subject::Principal(object.id), format!("03{M}")),
        ] {
            let tuple = Tuple { userset, subject };
            let key = grant(tenant, &tuple);
            assert_eq!(hex(&key), format!("50{T}01{M}05{expected}"));
            assert_eq!(parse_grant(&key), Some((tenant, tuple)));
            assert!(grants_on(tenant, &object).contains(&key) && grants_in(tenant).contains(&key));
            let index_key = subject_index(NO_TENANT, tenant, &tuple);
            assert_eq!(hex(&index_key), format!("51{:032}{T}{expected}0501{M}", 0));
            assert_eq!(parse_subject_index(&index_key), Some((tenant, tuple)));
            assert!(
                subject_range(NO_TENANT, tenant, &subject).contains(&index_key)
                    && holder_range(NO_TENANT).contains(&index_key)
            );
            let expiry_key = grant_expiry(258, &key);
            assert_eq!(hex(&expiry_key), format!("520000000000000102{T}01{M}05{expected}"));
            assert!(expiring_grants(&expiry_key).unwrap().contains(&key));
            for cut in 0..key.len() {
                assert!(
                    parse_grant(&key[..cut]).is_none() && parse_subject_index(&index_key[..cut]).is_none(),
                    "{subject:?} at {cut}"
                );
            }
        }
    }

    #[test]
    fn golden_grants() {
        let (tenant, entry) = ids();
        let granted_by = PrincipalId(entry.0);
        let row = GrantRow {
            expires_ms: Some(300),
            created_ms: 5,
            granted_by,
            holder: tenant,
            path: "a".into(),
            start: Start::default(),
        };
        assert_eq!(hex(&row.encode()), format!("0101ac020510{M}10{T}0161"));
        assert_eq!(GrantRow::decode(&row.encode()), Ok(row.clone()));
        let start = Start { from: Moment { ms: 1, last_set: 2 }, included_ms: 3, moves_until_ms: 4 };
        let row = GrantRow { start, ..row };
        assert_eq!(hex(&row.encode()), format!("0201ac020510{M}10{T}016101020304"));
        assert_eq!(GrantRow::decode(&row.encode()), Ok(row));
        assert_eq!(hex(&GrantIndexRow { expires_ms: None }.encode()), "0100");
        let change = PermissionChange::Grant { relation: Relation::VIEWER, expires_ms: None };
        let to = Grantee::Tenant { name: "b".into() };
        let action = Action::SetPermission(SetPermission { path: "a".into(), to, change, idempotency: None });
        let command =
            ClientCommand { token: TokenHash([0xab; 32]), session: SessionId(entry.0), sequence: 7, action };
        let command = Proposal { wall_ms: 5, op: Op::Client(command) };
        let expected = format!("010500{}10{M}07 09 0161 010162 000500 00", "ab".repeat(32)).replace(' ', "");
        assert_eq!(hex(&command.encode()), expected);
        assert_eq!(Proposal::decode(&command.encode()), Ok(command));
        let change = PermissionChange::GrantWithEarlier { relation: Relation::VIEWER, expires_ms: Some(1) };
        assert_eq!(hex(&postcard::to_vec(&change).unwrap()), "02050101");
    }
}
