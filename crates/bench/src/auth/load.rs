//! Bulk-loads millions of permission tuples, with four kinds of grant. The rows match those that the commands
//! for creating users, files and grants would write.
//!
//! Running those commands would take hours. Rows that a check never reads, such as user and key names, are
//! omitted.

use hay_command::Stop;
use hay_common::ids::{EntryId, PrincipalId, SessionId, TenantId};
use hay_common::limits::USERS_PER_TENANT_MAX;
use hay_common::random::SharedRandom;
use hay_filer::TokenHash;
use hay_filer::store::{InOrder, Machine};
use hay_namespace::command::{Action, Administer, Change, ClientCommand, Op};
use hay_namespace::people::PeopleChange;
use hay_namespace::schema::values::{
    Access, Attribute, Content, EntryRow, GrantRow, HeldRow, Role, Row, Sort, TokenRow,
};
use hay_namespace::schema::{grants, keys};
use hay_permissions::{Id, Kind, Object, Relation, Subject, Tuple, Userset};

use crate::content::mix;
use crate::paths::{BATCH, TOKEN, apply, failed, open_session};

/// Number of granted directories per tenant, and their nesting depth.
const FOLDERS: u64 = 100;
const DEPTH: usize = 5;
/// Numbers of groups of users (teams) and groups of teams (divisions). One top group contains all divisions.
const TEAMS: u64 = 100;
const DIVISIONS: u64 = 10;
/// First number used for groups within a tenant's range.
const GROUPS: u64 = 1 << 19;
/// Size of each tenant's range of numbers.
const SPAN: u64 = 1 << 20;

type KeyAndValue = (Vec<u8>, Vec<u8>);

/// How a user is granted access to a file. All users of a tenant use the same kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// A direct grant to the user.
    Direct,
    /// A grant on the directory five levels above the file.
    Folders,
    /// A grant through three nested groups.
    Groups,
    /// A grant to a group of 10,000 users.
    LargeGroup,
}

impl Way {
    pub const ALL: [Self; 4] = [Self::Direct, Self::Folders, Self::Groups, Self::LargeGroup];

    pub fn name(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Folders => "five_folders",
            Self::Groups => "groups_three_deep",
            Self::LargeGroup => "large_group",
        }
    }

    fn of(tenant: u64) -> Self {
        match tenant % 4 {
            0 => Self::Direct,
            1 => Self::Folders,
            2 => Self::Groups,
            _ => Self::LargeGroup,
        }
    }
}

/// A user and a file that the user may read.
pub struct Person {
    pub token: TokenHash,
    pub path: String,
    /// Keys of the rows that any check must read: the token, the entries up to the granted one, and the
    /// tuples.
    pub rows: Vec<Vec<u8>>,
}

/// A file, and the number of its parent directories that are created with it, counted from the innermost.
struct File {
    number: u64,
    path: String,
    new_directories: usize,
}

/// Describes the generated tenants, users and grants.
#[derive(Debug, Clone, Copy)]
pub struct Granted {
    tenants: u64,
    /// Number of users per tenant.
    people: u64,
    /// The principal that made all grants, and when.
    by: PrincipalId,
    made_ms: u64,
}

fn tenant_id(tenant: u64) -> TenantId {
    TenantId::from_random(u128::from(tenant + 1) << 80)
}

fn principal(number: u64) -> PrincipalId {
    PrincipalId::from_random(u128::from(number + 1) << 80)
}

fn directory_seed(number: u64) -> u128 {
    u128::from(number + 1) << 80 | 1 << 32
}

fn file_id(number: u64) -> EntryId {
    EntryId::from_random(u128::from(number + 1) << 80)
}

/// The id of the `nth` directory created with file `number`.
fn directory_id(number: u64, nth: usize) -> EntryId {
    EntryId::from_random(directory_seed(number).wrapping_add(nth as u128))
}

/// Returns token hashes that sort by `number`, after the administrator's.
fn token(number: u64) -> TokenHash {
    let mut hash = [0; 32];
    let words = [1 << 63 | number, mix(number), mix(!number), mix(number << 1)];
    for (bytes, word) in hash.chunks_mut(8).zip(words) {
        bytes.copy_from_slice(&word.to_be_bytes());
    }
    TokenHash(hash)
}

fn sees(entry: EntryId, subject: Subject) -> Tuple {
    let object = Object { kind: Kind::Entry, id: Id(*entry.as_bytes()) };
    Tuple { of: Userset { object, relation: Relation::VIEWER }, subject }
}

fn members(group: u64) -> Userset {
    let object = Object { kind: Kind::Group, id: Id(*principal(group).as_bytes()) };
    Userset { object, relation: Relation::MEMBER }
}

fn is_in(group: u64, subject: Subject) -> Tuple {
    Tuple { of: members(group), subject }
}

fn person(number: u64) -> Subject {
    Subject::Principal(Id(*principal(number).as_bytes()))
}

impl Granted {
    /// Plans about `count` tuples, in at least four tenants.
    pub fn of_tuples(count: u64, by: PrincipalId, made_ms: u64) -> Self {
        let people = USERS_PER_TENANT_MAX as u64;
        Self { tenants: (count / people).next_multiple_of(4).max(4), people, by, made_ms }
    }

    /// The exact number of tuples.
    pub fn tuples(&self) -> u64 {
        let of_groups = self.teams() + DIVISIONS + 1;
        self.tenants * self.people + self.tenants / 4 * (of_groups + 1)
    }

    fn teams(&self) -> u64 {
        TEAMS.min(self.people)
    }

    fn folders(&self) -> u64 {
        FOLDERS.min(self.people)
    }

    fn first(tenant: u64) -> u64 {
        tenant * SPAN
    }

    /// The numbers of a tenant's groups. The last one contains all users.
    fn groups(&self, tenant: u64) -> std::ops::Range<u64> {
        let from = Self::first(tenant) + GROUPS;
        match Way::of(tenant) {
            Way::Groups => from..from + self.teams() + DIVISIONS + 1,
            Way::LargeGroup => from..from + 1,
            Way::Direct | Way::Folders => from..from,
        }
    }

    fn file(tenant: u64, nth: u64) -> File {
        let number = Self::first(tenant) + nth;
        let (path, directories) = match Way::of(tenant) {
            Way::Direct => (format!("direct/{nth:05}"), 0),
            Way::Folders => (format!("folders/{nth:05}/1/2/3/4/file"), DEPTH),
            Way::Groups | Way::LargeGroup => (format!("shared/{nth:05}"), 0),
        };
        // The first file also creates the top-level directory.
        File { number, path, new_directories: directories + usize::from(nth == 0) }
    }

    fn files(&self, tenant: u64) -> impl Iterator<Item = File> {
        let count = match Way::of(tenant) {
            Way::Direct => self.people,
            Way::Folders => self.folders(),
            Way::Groups | Way::LargeGroup => 1,
        };
        (0..count).map(move |nth| Self::file(tenant, nth))
    }

    /// The chain of tuples that gives a user access, starting at the user and ending at the file or its
    /// parent directory.
    fn leading(&self, tenant: u64, nth: u64) -> Vec<(Tuple, String)> {
        let (first, groups) = (Self::first(tenant), self.groups(tenant));
        let (who, of_group) = (person(first + nth), |tuple| (tuple, String::new()));
        let (last, file) = (groups.end.saturating_sub(1), Self::file(tenant, 0));
        let to_all = (sees(file_id(file.number), Subject::Set(members(last))), file.path);
        match Way::of(tenant) {
            Way::Direct => {
                let file = Self::file(tenant, nth);
                vec![(sees(file_id(file.number), who), file.path)]
            }
            Way::Folders => {
                let folder = nth % self.folders();
                let id = directory_id(first + folder, DEPTH - 1);
                vec![(sees(id, who), format!("folders/{folder:05}/"))]
            }
            Way::Groups => {
                let team = groups.start + nth % self.teams();
                let division = groups.start + self.teams() + nth % self.teams() % DIVISIONS;
                vec![
                    of_group(is_in(team, who)),
                    of_group(is_in(division, Subject::Set(members(team)))),
                    of_group(is_in(last, Subject::Set(members(division)))),
                    to_all,
                ]
            }
            Way::LargeGroup => vec![of_group(is_in(last, who)), to_all],
        }
    }

    /// Picks a user with this kind of grant, using the random number `drawn`.
    pub fn person(&self, way: Way, drawn: u64) -> Person {
        let place = Way::ALL.iter().position(|one| *one == way).unwrap_or_default() as u64;
        let tenant = drawn % (self.tenants / 4) * 4 + place;
        let nth = mix(drawn) % self.people;
        let id = tenant_id(tenant);
        let File { path, .. } = match way {
            Way::Direct => Self::file(tenant, nth),
            Way::Folders => Self::file(tenant, nth % self.folders()),
            Way::Groups | Way::LargeGroup => Self::file(tenant, 0),
        };
        let token = token(Self::first(tenant) + nth);
        let mut rows = vec![keys::token(&token), keys::entry(id, path.as_bytes())];
        if way == Way::Folders {
            let above = path.rmatch_indices('/').take(DEPTH);
            let above = above.filter_map(|(slash, _)| path.get(..=slash));
            rows.extend(above.map(|directory| keys::entry(id, directory.as_bytes())));
        }
        rows.extend(self.leading(tenant, nth).iter().map(|(tuple, _)| grants::grant(id, tuple)));
        Person { token, path, rows }
    }

    fn tokens(&self, tenant: u64) -> Vec<KeyAndValue> {
        let of_user = |nth| {
            let number = Self::first(tenant) + nth;
            let row = TokenRow::new(principal(number), tenant_id(tenant), Access::Read);
            (keys::token(&token(number)), TokenRow { user: Some(Role::Member), ..row }.encode())
        };
        (0..self.people).map(of_user).collect()
    }

    fn entries(&self, tenant: u64) -> Vec<KeyAndValue> {
        let (id, way, mut rows) = (tenant_id(tenant), Way::of(tenant), Vec::new());
        let mut add = |path: &str, mut row: EntryRow, is_granted: bool| {
            row.attributes.extend(is_granted.then_some(Attribute::Granted));
            rows.push((keys::entry(id, path.as_bytes()), row.encode()));
        };
        for File { number, path, new_directories } in self.files(tenant) {
            let slashes = path.rmatch_indices('/').take(new_directories).enumerate();
            for (nth, (slash, _)) in slashes {
                let row = EntryRow::directory(directory_id(number, nth), self.made_ms);
                let is_granted = way == Way::Folders && nth == DEPTH - 1;
                add(path.get(..=slash).unwrap_or_default(), row, is_granted);
            }
            let row = EntryRow::directory(file_id(number), self.made_ms);
            add(&path, EntryRow { content: Content::Empty, ..row }, way != Way::Folders);
        }
        rows
    }

    /// All distinct tuples of a tenant.
    fn of_tenant(&self, tenant: u64) -> Vec<(Tuple, String)> {
        let mut all: Vec<_> = (0..self.people).flat_map(|nth| self.leading(tenant, nth)).collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    fn grants(&self, tenant: u64) -> Vec<KeyAndValue> {
        let id = tenant_id(tenant);
        let row = |(tuple, path): (Tuple, String)| {
            let row = GrantRow { expires_ms: None, made_ms: self.made_ms, by: self.by, holder: id, path };
            (grants::grant(id, &tuple), row.encode())
        };
        self.of_tenant(tenant).into_iter().map(row).collect()
    }

    fn held(&self, tenant: u64) -> Vec<KeyAndValue> {
        let id = tenant_id(tenant);
        let row = |(tuple, _): (Tuple, String)| {
            (grants::held(id, id, &tuple), HeldRow { expires_ms: None }.encode())
        };
        self.of_tenant(tenant).into_iter().map(row).collect()
    }

    /// Bulk-loads all rows.
    pub fn load(&self, machine: &Machine) -> Result<(), Stop> {
        let parts = [Self::tokens, Self::entries, Self::grants, Self::held].map(|part| {
            let granted = *self;
            let sorted = move |tenant| {
                let mut rows = part(&granted, tenant);
                rows.sort_unstable();
                rows
            };
            Box::new((0..granted.tenants).flat_map(sorted)) as InOrder
        });
        machine.load(parts.into()).map_err(failed)
    }

    /// Creates the tenants and their groups. Must follow `load`, because their keys fall between the
    /// bulk-loaded ones.
    pub fn make_owners(&self, machine: &mut Machine, random: &SharedRandom) -> Result<(), Stop> {
        let session = open_session(machine, random, self.made_ms)?;
        let changes = (0..self.tenants).flat_map(|n| {
            let tenant = tenant_id(n);
            let root = EntryId::from_random(directory_seed(Self::first(n)) | 1 << 40);
            let made = Change::CreateTenant { name: format!("bench-{n}"), tenant, root };
            let groups = self.groups(n).map(move |group| Change::People {
                tenant,
                change: PeopleChange::Create {
                    id: principal(group),
                    name: format!("group-{group}"),
                    sort: Sort::Group,
                },
            });
            std::iter::once(made).chain(groups)
        });
        let mut commands = changes.zip(1..).map(|(change, sequence)| command(session, sequence, change));
        loop {
            let some: Vec<Op> = commands.by_ref().take(BATCH as usize).collect();
            if some.is_empty() {
                return Ok(());
            }
            apply(machine, some, self.made_ms)?;
        }
    }
}

fn command(session: SessionId, sequence: u64, change: Change) -> Op {
    let action = Action::Administer(Administer { change, idempotency: None });
    Op::Client(ClientCommand { token: TOKEN, session, sequence, action })
}

#[cfg(test)]
mod tests {
    use hay_common::disk::RealDisk;
    use hay_common::ids::KeyId;
    use hay_common::random::SeededRandom;
    use hay_filer::PathIndexMode;
    use hay_filer::store::{self, Effort, Reader};
    use hay_namespace::apply::Refusal;
    use hay_namespace::command::{Condition, NewContent, PutFile};
    use hay_namespace::people::Named;
    use hay_namespace::permissions::{Grantee, Need, Permit, PermitChange, enter_for};
    use hay_namespace::query::whoami;
    use hay_namespace::rows::{Order, Rows, Walk};
    use hay_namespace::schema::keys::Family;
    use hay_namespace::schema::values::Sealed;
    use hay_namespace::tenants::{NewKey, NewSecret};

    use super::*;
    use crate::paths::begin;

    const WALL_MS: u64 = 1_790_000_000_000;

    fn query<T: Send + 'static>(
        reader: &Reader,
        look: impl Fn(&dyn Rows) -> Result<T, Refusal> + Send + 'static,
    ) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(reader.query(Effort::Large, look)).unwrap()
    }

    fn stored(reader: &Reader) -> Vec<KeyAndValue> {
        query(reader, |rows| {
            let mut found = Vec::new();
            for family in [Family::Token, Family::Entry, Family::Grant, Family::Held] {
                rows.walk(&keys::all(family), Order::Forward, &mut |key, value| {
                    found.push((key.to_vec(), value.to_vec()));
                    Ok(Walk::On)
                })?;
            }
            Ok(found)
        })
    }

    /// Creates the same data with ordinary commands.
    fn one_by_one(granted: &Granted, machine: &mut Machine, session: SessionId) {
        let mut sequence = 1_000_000;
        let mut act = |tree: TenantId, action| {
            sequence += 1;
            let command = ClientCommand { token: TOKEN, session, sequence, action };
            apply(machine, vec![Op::ClientIn { tree, command }], WALL_MS).unwrap();
        };
        let administer = |change| Action::Administer(Administer { change, idempotency: None });
        for n in 0..granted.tenants {
            let tenant = tenant_id(n);
            for nth in 0..granted.people {
                let number = Granted::first(n) + nth;
                let (name, sort) = (format!("user-{nth}"), Sort::User(Role::Member));
                let change = PeopleChange::Create { id: principal(number), name: name.clone(), sort };
                act(tenant, administer(Change::People { tenant, change }));
                let id = KeyId::from_random(u128::from(number + 1) << 80);
                act(
                    tenant,
                    administer(Change::MakeKey(NewKey {
                        tenant,
                        name: format!("key-{nth}"),
                        user: Some(name),
                        principal: principal(number),
                        access: Access::Read,
                        secret: NewSecret { id, token: token(number), sealed: Sealed(vec![1]) },
                        ends_ms: None,
                    })),
                );
            }
            for File { number, path, .. } in granted.files(n) {
                let put = PutFile {
                    path,
                    condition: Condition::default(),
                    content_type: None,
                    user_metadata: Vec::new(),
                    entry_id: file_id(number),
                    directory_seed: directory_seed(number),
                    content: NewContent::Empty,
                    idempotency: None,
                };
                act(tenant, Action::PutFile(put));
            }
            for (tuple, path) in granted.of_tenant(n) {
                let (id, is_group) = match tuple.subject {
                    Subject::Principal(id) => (id, false),
                    Subject::Set(set) => (set.object.id, true),
                    other => panic!("{other:?}"),
                };
                let name = PrincipalId::from_slice(&id.0).unwrap().to_string();
                let member = if is_group { Named::Group(name) } else { Named::User(name) };
                let action = if tuple.of.relation == Relation::MEMBER {
                    let group = PrincipalId::from_slice(&tuple.of.object.id.0).unwrap().to_string();
                    administer(Change::People { tenant, change: PeopleChange::AddMember { group, member } })
                } else {
                    let change = PermitChange::Grant { relation: Relation::VIEWER, expires_ms: None };
                    Action::Permit(Permit { path, to: Grantee::Named(member), change, idempotency: None })
                };
                act(tenant, action);
            }
        }
    }

    /// The loaded rows must match byte for byte, and every generated check must succeed.
    #[test]
    fn what_is_loaded_is_what_commands_leave() {
        let random = SeededRandom::shared(1);
        let opened = || {
            let dir = tempfile::tempdir().unwrap();
            let opened = store::open(dir.path(), PathIndexMode::RocksDb, 1 << 20, RealDisk::shared());
            let (mut machine, reader) = opened.unwrap();
            begin(&mut machine, &SeededRandom::shared(2), WALL_MS).unwrap();
            (dir, machine, reader)
        };
        let (_loaded_in, mut machine, reader) = opened();
        let by = query(&reader, |rows| whoami(rows, &TOKEN)).principal.principal;
        let granted = Granted { tenants: 8, people: 12, by, made_ms: WALL_MS };
        granted.load(&machine).unwrap();
        granted.make_owners(&mut machine, &random).unwrap();

        let (_made_in, mut other, made) = opened();
        granted.make_owners(&mut other, &random).unwrap();
        let session = open_session(&mut other, &random, WALL_MS).unwrap();
        one_by_one(&granted, &mut other, session);
        let (loaded, made) = (stored(&reader), stored(&made));
        assert_eq!(loaded.len(), made.len());
        assert!(loaded == made);
        let tuples = loaded.iter().filter(|(key, _)| key[0] == Family::Grant as u8).count();
        assert_eq!(tuples as u64, granted.tuples());

        for (way, drawn) in Way::ALL.into_iter().flat_map(|way| (0..30).map(move |drawn| (way, drawn))) {
            let Person { token, path, rows: needed } = granted.person(way, drawn);
            query(&reader, move |rows| {
                enter_for(rows, &token, Need::Read(&path))?;
                let missing = needed.iter().filter(|key| rows.get(key).unwrap().is_none()).count();
                assert_eq!(missing, 0, "{way:?} {drawn}");
                Ok(())
            });
        }
    }
}
