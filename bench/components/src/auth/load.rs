//! Bulk-loads millions of permission tuples, with four kinds of grant. The rows match those that the commands
//! for creating users, files and grants would write.
//!
//! Running those commands would take hours. Rows that a check never reads, such as user and key names, are
//! omitted.

use hay_bench::content::mix;
use hay_command::CommandError;
use hay_common::ids::{EntryId, PrincipalId, SessionId, TenantId};
use hay_common::limits::USERS_PER_TENANT_MAX;
use hay_common::random::SharedRandom;
use hay_filer::TokenHash;
use hay_filer::store::{Machine, SortedRows};
use hay_namespace::command::{Action, Administer, Change, ClientCommand, Op};
use hay_namespace::principals::PrincipalChange;
use hay_namespace::schema::values::{
    Access, Attribute, Content, EntryRow, GrantIndexRow, GrantRow, PrincipalKind, Role, Row, TokenRow,
};
use hay_namespace::schema::{grants, keys};
use hay_permissions::{Id, Kind, Object, Relation, Subject, Tuple, Userset};

use crate::paths::{COMMANDS_PER_BATCH, TOKEN, apply, local_error, open_session};

/// Number of granted directories per tenant, and their nesting depth.
const DIRECTORIES: u64 = 100;
const DEPTH: usize = 5;
/// Numbers of groups of users (teams) and groups of teams (divisions). One top group contains all divisions.
const TEAMS: u64 = 100;
const DIVISIONS: u64 = 10;
/// Users, files and groups are numbered, and their ids are derived from the numbers. This is the offset of
/// the first group within a tenant's range of numbers.
const FIRST_GROUP_OFFSET: u64 = 1 << 19;
/// Size of each tenant's range of numbers.
const NUMBERS_PER_TENANT: u64 = 1 << 20;

type KeyAndValue = (Vec<u8>, Vec<u8>);

/// How a user is granted access to a file. All users of a tenant use the same kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrantKind {
    /// A direct grant to the user.
    Direct,
    /// A grant on the directory five levels above the file.
    Directories,
    /// A grant through three nested groups.
    Groups,
    /// A grant to a group of 10,000 users.
    LargeGroup,
}

impl GrantKind {
    pub const ALL: [Self; 4] = [Self::Direct, Self::Directories, Self::Groups, Self::LargeGroup];

    pub fn name(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Directories => "five_folders",
            Self::Groups => "groups_three_deep",
            Self::LargeGroup => "large_group",
        }
    }

    fn for_tenant(tenant: u64) -> Self {
        match tenant % 4 {
            0 => Self::Direct,
            1 => Self::Directories,
            2 => Self::Groups,
            _ => Self::LargeGroup,
        }
    }
}

/// A user and a file that the user may read.
pub struct User {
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
pub struct Dataset {
    tenants: u64,
    /// Number of users per tenant.
    users: u64,
    /// The principal that made all grants, and when.
    granted_by: PrincipalId,
    created_ms: u64,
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

fn viewer_tuple(entry: EntryId, subject: Subject) -> Tuple {
    let object = Object { kind: Kind::Entry, id: Id(*entry.as_bytes()) };
    Tuple { userset: Userset { object, relation: Relation::VIEWER }, subject }
}

fn members(group: u64) -> Userset {
    let object = Object { kind: Kind::Group, id: Id(*principal(group).as_bytes()) };
    Userset { object, relation: Relation::MEMBER }
}

fn member_tuple(group: u64, subject: Subject) -> Tuple {
    Tuple { userset: members(group), subject }
}

fn user_subject(number: u64) -> Subject {
    Subject::Principal(Id(*principal(number).as_bytes()))
}

impl Dataset {
    /// Plans about `count` tuples, in at least four tenants.
    pub fn with_tuples(count: u64, grantor: PrincipalId, created_ms: u64) -> Self {
        let users = USERS_PER_TENANT_MAX as u64;
        Self { tenants: (count / users).next_multiple_of(4).max(4), users, granted_by: grantor, created_ms }
    }

    /// The exact number of tuples.
    pub fn tuples(&self) -> u64 {
        let group_tuples = self.teams() + DIVISIONS + 1;
        self.tenants * self.users + self.tenants / 4 * (group_tuples + 1)
    }

    fn teams(&self) -> u64 {
        TEAMS.min(self.users)
    }

    fn granted_directories(&self) -> u64 {
        DIRECTORIES.min(self.users)
    }

    fn first_number(tenant: u64) -> u64 {
        tenant * NUMBERS_PER_TENANT
    }

    /// The numbers of a tenant's groups. The last one contains all users.
    fn groups(&self, tenant: u64) -> std::ops::Range<u64> {
        let from = Self::first_number(tenant) + FIRST_GROUP_OFFSET;
        match GrantKind::for_tenant(tenant) {
            GrantKind::Groups => from..from + self.teams() + DIVISIONS + 1,
            GrantKind::LargeGroup => from..from + 1,
            GrantKind::Direct | GrantKind::Directories => from..from,
        }
    }

    fn file(tenant: u64, nth: u64) -> File {
        let number = Self::first_number(tenant) + nth;
        let (path, directories) = match GrantKind::for_tenant(tenant) {
            GrantKind::Direct => (format!("direct/{nth:05}"), 0),
            GrantKind::Directories => (format!("folders/{nth:05}/1/2/3/4/file"), DEPTH),
            GrantKind::Groups | GrantKind::LargeGroup => (format!("shared/{nth:05}"), 0),
        };
        // The first file also creates the top-level directory.
        File { number, path, new_directories: directories + usize::from(nth == 0) }
    }

    fn files(&self, tenant: u64) -> impl Iterator<Item = File> {
        let count = match GrantKind::for_tenant(tenant) {
            GrantKind::Direct => self.users,
            GrantKind::Directories => self.granted_directories(),
            GrantKind::Groups | GrantKind::LargeGroup => 1,
        };
        (0..count).map(move |nth| Self::file(tenant, nth))
    }

    /// The chain of tuples that gives a user access, starting at the user and ending at the file or its
    /// parent directory.
    fn access_chain(&self, tenant: u64, nth: u64) -> Vec<(Tuple, String)> {
        let (first, groups) = (Self::first_number(tenant), self.groups(tenant));
        let (subject, without_path) = (user_subject(first + nth), |tuple| (tuple, String::new()));
        let (last, file) = (groups.end.saturating_sub(1), Self::file(tenant, 0));
        let group_grant = (viewer_tuple(file_id(file.number), Subject::Set(members(last))), file.path);
        match GrantKind::for_tenant(tenant) {
            GrantKind::Direct => {
                let file = Self::file(tenant, nth);
                vec![(viewer_tuple(file_id(file.number), subject), file.path)]
            }
            GrantKind::Directories => {
                let directory_number = nth % self.granted_directories();
                let id = directory_id(first + directory_number, DEPTH - 1);
                vec![(viewer_tuple(id, subject), format!("folders/{directory_number:05}/"))]
            }
            GrantKind::Groups => {
                let team = groups.start + nth % self.teams();
                let division = groups.start + self.teams() + nth % self.teams() % DIVISIONS;
                vec![
                    without_path(member_tuple(team, subject)),
                    without_path(member_tuple(division, Subject::Set(members(team)))),
                    without_path(member_tuple(last, Subject::Set(members(division)))),
                    group_grant,
                ]
            }
            GrantKind::LargeGroup => vec![without_path(member_tuple(last, subject)), group_grant],
        }
    }

    /// Picks a user with this kind of grant, chosen by `random_number`.
    pub fn pick_user(&self, grant_kind: GrantKind, random_number: u64) -> User {
        let kind_index = GrantKind::ALL.iter().position(|one| *one == grant_kind).unwrap_or_default() as u64;
        let tenant = random_number % (self.tenants / 4) * 4 + kind_index;
        let nth = mix(random_number) % self.users;
        let id = tenant_id(tenant);
        let File { path, .. } = match grant_kind {
            GrantKind::Direct => Self::file(tenant, nth),
            GrantKind::Directories => Self::file(tenant, nth % self.granted_directories()),
            GrantKind::Groups | GrantKind::LargeGroup => Self::file(tenant, 0),
        };
        let token = token(Self::first_number(tenant) + nth);
        let mut rows = vec![keys::token(&token), keys::entry(id, path.as_bytes())];
        if grant_kind == GrantKind::Directories {
            let parents = path.rmatch_indices('/').take(DEPTH);
            let parents = parents.filter_map(|(slash, _)| path.get(..=slash));
            rows.extend(parents.map(|directory| keys::entry(id, directory.as_bytes())));
        }
        rows.extend(self.access_chain(tenant, nth).iter().map(|(tuple, _)| grants::grant(id, tuple)));
        User { token, path, rows }
    }

    fn tokens(&self, tenant: u64) -> Vec<KeyAndValue> {
        let token_row = |nth| {
            let number = Self::first_number(tenant) + nth;
            let row = TokenRow::new(principal(number), tenant_id(tenant), Access::Read);
            (keys::token(&token(number)), TokenRow { user: Some(Role::Member), ..row }.encode())
        };
        (0..self.users).map(token_row).collect()
    }

    fn entries(&self, tenant: u64) -> Vec<KeyAndValue> {
        let (id, grant_kind, mut rows) = (tenant_id(tenant), GrantKind::for_tenant(tenant), Vec::new());
        let mut add = |path: &str, mut row: EntryRow, has_grants: bool| {
            row.attributes.extend(has_grants.then_some(Attribute::HasGrants));
            rows.push((keys::entry(id, path.as_bytes()), row.encode()));
        };
        for File { number, path, new_directories } in self.files(tenant) {
            let slashes = path.rmatch_indices('/').take(new_directories).enumerate();
            for (nth, (slash, _)) in slashes {
                let row = EntryRow::directory(directory_id(number, nth), self.created_ms);
                let has_grants = grant_kind == GrantKind::Directories && nth == DEPTH - 1;
                add(path.get(..=slash).unwrap_or_default(), row, has_grants);
            }
            let row = EntryRow::directory(file_id(number), self.created_ms);
            add(&path, EntryRow { content: Content::Empty, ..row }, grant_kind != GrantKind::Directories);
        }
        rows
    }

    /// All distinct tuples of a tenant.
    fn tenant_tuples(&self, tenant: u64) -> Vec<(Tuple, String)> {
        let mut all: Vec<_> = (0..self.users).flat_map(|nth| self.access_chain(tenant, nth)).collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    fn grants(&self, tenant: u64) -> Vec<KeyAndValue> {
        let id = tenant_id(tenant);
        let row = |(tuple, path): (Tuple, String)| {
            let row = GrantRow {
                start: Default::default(),
                expires_ms: None,
                created_ms: self.created_ms,
                granted_by: self.granted_by,
                holder: id,
                path,
            };
            (grants::grant(id, &tuple), row.encode())
        };
        self.tenant_tuples(tenant).into_iter().map(row).collect()
    }

    fn grant_index(&self, tenant: u64) -> Vec<KeyAndValue> {
        let id = tenant_id(tenant);
        let row = |(tuple, _): (Tuple, String)| {
            (grants::subject_index(id, id, &tuple), GrantIndexRow { expires_ms: None }.encode())
        };
        self.tenant_tuples(tenant).into_iter().map(row).collect()
    }

    /// Bulk-loads all rows.
    pub fn load(&self, machine: &Machine) -> Result<(), CommandError> {
        let parts = [Self::tokens, Self::entries, Self::grants, Self::grant_index].map(|generate_rows| {
            let dataset = *self;
            let sorted = move |tenant| {
                let mut rows = generate_rows(&dataset, tenant);
                rows.sort_unstable();
                rows
            };
            Box::new((0..dataset.tenants).flat_map(sorted)) as SortedRows
        });
        machine.load(parts.into()).map_err(local_error)
    }

    /// Creates the tenants and their groups. Must follow `load`, because their keys fall between the
    /// bulk-loaded ones.
    pub fn create_tenants(&self, machine: &mut Machine, random: &SharedRandom) -> Result<(), CommandError> {
        let session = open_session(machine, random, self.created_ms)?;
        let changes = (0..self.tenants).flat_map(|n| {
            let tenant = tenant_id(n);
            let root = EntryId::from_random(directory_seed(Self::first_number(n)) | 1 << 40);
            let created = Change::CreateTenant { name: format!("bench-{n}"), tenant, root };
            let groups = self.groups(n).map(move |group| Change::Principals {
                tenant,
                change: PrincipalChange::Create {
                    id: principal(group),
                    name: format!("group-{group}"),
                    kind: PrincipalKind::Group,
                },
            });
            std::iter::once(created).chain(groups)
        });
        let mut commands = changes.zip(1..).map(|(change, sequence)| command(session, sequence, change));
        loop {
            let batch: Vec<Op> = commands.by_ref().take(COMMANDS_PER_BATCH as usize).collect();
            if batch.is_empty() {
                return Ok(());
            }
            apply(machine, batch, self.created_ms)?;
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
    use hay_namespace::command::{Condition, NewContent, PutFile};
    use hay_namespace::permissions::{
        Grantee, PermissionChange, RequiredAccess, SetPermission, authorize_for,
    };
    use hay_namespace::principals::PrincipalRef;
    use hay_namespace::query::whoami;
    use hay_namespace::refusal::Refusal;
    use hay_namespace::rows::{Order, Rows, Walk};
    use hay_namespace::schema::keys::Family;
    use hay_namespace::schema::values::EncryptedSecret;
    use hay_namespace::tenants::{NewKey, NewSecret};

    use super::*;
    use crate::paths::bootstrap_tenant;

    const WALL_MS: u64 = 1_790_000_000_000;

    fn query<T: Send + 'static>(
        reader: &Reader,
        read: impl Fn(&dyn Rows) -> Result<T, Refusal> + Send + 'static,
    ) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(reader.query(Effort::Large, read)).unwrap()
    }

    fn stored_rows(reader: &Reader) -> Vec<KeyAndValue> {
        query(reader, |rows| {
            let mut found = Vec::new();
            for family in [Family::Token, Family::Entry, Family::Grant, Family::GrantIndex] {
                rows.walk(&keys::all(family), Order::Forward, &mut |key, value| {
                    found.push((key.to_vec(), value.to_vec()));
                    Ok(Walk::Continue)
                })?;
            }
            Ok(found)
        })
    }

    /// Creates the same data with ordinary commands.
    fn create_with_commands(dataset: &Dataset, machine: &mut Machine, session: SessionId) {
        let mut sequence = 1_000_000;
        let mut apply_action = |tree: TenantId, action| {
            sequence += 1;
            let command = ClientCommand { token: TOKEN, session, sequence, action };
            apply(machine, vec![Op::ClientInTree { tree, command }], WALL_MS).unwrap();
        };
        let administer = |change| Action::Administer(Administer { change, idempotency: None });
        for n in 0..dataset.tenants {
            let tenant = tenant_id(n);
            for nth in 0..dataset.users {
                let number = Dataset::first_number(n) + nth;
                let (name, kind) = (format!("user-{nth}"), PrincipalKind::User(Role::Member));
                let change = PrincipalChange::Create { id: principal(number), name: name.clone(), kind };
                apply_action(tenant, administer(Change::Principals { tenant, change }));
                let id = KeyId::from_random(u128::from(number + 1) << 80);
                apply_action(
                    tenant,
                    administer(Change::MakeKey(NewKey {
                        tenant,
                        name: format!("key-{nth}"),
                        user: Some(name),
                        principal: principal(number),
                        access: Access::Read,
                        secret: NewSecret { id, token: token(number), encrypted: EncryptedSecret(vec![1]) },
                        ends_ms: None,
                    })),
                );
            }
            for File { number, path, .. } in dataset.files(n) {
                let put = PutFile {
                    path,
                    condition: Condition::default(),
                    content_type: None,
                    user_metadata: Vec::new(),
                    entry_id: file_id(number),
                    directory_seed: directory_seed(number),
                    content: NewContent::Empty,
                    idempotency: None,
                    labels: None,
                };
                apply_action(tenant, Action::PutFile(put));
            }
            for (tuple, path) in dataset.tenant_tuples(n) {
                let (id, is_group) = match tuple.subject {
                    Subject::Principal(id) => (id, false),
                    Subject::Set(set) => (set.object.id, true),
                    other => panic!("{other:?}"),
                };
                let name = PrincipalId::from_slice(&id.0).unwrap().to_string();
                let member = if is_group { PrincipalRef::Group(name) } else { PrincipalRef::User(name) };
                let action = if tuple.userset.relation == Relation::MEMBER {
                    let group = PrincipalId::from_slice(&tuple.userset.object.id.0).unwrap().to_string();
                    administer(Change::Principals {
                        tenant,
                        change: PrincipalChange::AddMember { group, member },
                    })
                } else {
                    let change = PermissionChange::Grant { relation: Relation::VIEWER, expires_ms: None };
                    Action::SetPermission(SetPermission {
                        path,
                        to: Grantee::Named(member),
                        change,
                        idempotency: None,
                    })
                };
                apply_action(tenant, action);
            }
        }
    }

    /// The loaded rows must match byte for byte, and every generated check must succeed.
    #[test]
    fn bulk_load_matches_commands() {
        let random = SeededRandom::shared(1);
        let opened = || {
            let dir = tempfile::tempdir().unwrap();
            let opened = store::open(dir.path(), PathIndexMode::RocksDb, 1 << 20, RealDisk::shared());
            let (mut machine, reader) = opened.unwrap();
            bootstrap_tenant(&mut machine, &SeededRandom::shared(2), WALL_MS).unwrap();
            (dir, machine, reader)
        };
        let (_loaded_in, mut machine, reader) = opened();
        let grantor = query(&reader, |rows| whoami(rows, &TOKEN)).principal.principal;
        let dataset = Dataset { tenants: 8, users: 12, granted_by: grantor, created_ms: WALL_MS };
        dataset.load(&machine).unwrap();
        dataset.create_tenants(&mut machine, &random).unwrap();

        let (_created_in, mut other, created) = opened();
        dataset.create_tenants(&mut other, &random).unwrap();
        let session = open_session(&mut other, &random, WALL_MS).unwrap();
        create_with_commands(&dataset, &mut other, session);
        let (loaded, created) = (stored_rows(&reader), stored_rows(&created));
        assert_eq!(loaded.len(), created.len());
        assert!(loaded == created);
        let tuples = loaded.iter().filter(|(key, _)| key[0] == Family::Grant as u8).count();
        assert_eq!(tuples as u64, dataset.tuples());

        for (grant_kind, random_number) in GrantKind::ALL
            .into_iter()
            .flat_map(|grant_kind| (0..30).map(move |random_number| (grant_kind, random_number)))
        {
            let User { token, path, rows: needed } = dataset.pick_user(grant_kind, random_number);
            query(&reader, move |rows| {
                authorize_for(rows, &token, RequiredAccess::Read(&path))?;
                let missing = needed.iter().filter(|key| rows.get(key).unwrap().is_none()).count();
                assert_eq!(missing, 0, "{grant_kind:?} {random_number}");
                Ok(())
            });
        }
    }
}
