//! Tests of the record of losses. All test copies are in volume 3.

use hay_common::ids::VolumeId;
use hay_metadata::losses::*;
use hay_metadata::undo::{Existing, Source};

use super::*;
use crate::command::LossChange;
use crate::contents::losses::record;
use crate::model::undo_suite::{TRASH_ON, restore, step};
use crate::tree::lost_files::lost_files;

const VOLUME: VolumeId = VolumeId(3);

impl World {
    fn recording_losses() -> Self {
        let mut world = Self::new();
        world.op(Op::ActivateVersion { version: crate::contents::losses::SINCE });
        world
    }

    fn set_loss(&mut self, after: Option<VolumeLoss>) {
        let before = record(&self.rows).unwrap().remove(&VOLUME);
        self.op(Op::RecordLosses(vec![LossChange::Volume { volume: VOLUME, before, after }]));
    }

    fn set_state(&mut self, content: u64, copy_id: u128, state: CopyState) {
        let change = LossChange::Copy { hash: chunk(content).hash, copy: copy(copy_id).id, state };
        self.op(Op::RecordLosses(vec![change]));
    }

    /// Returns the paths of all pages, and the number of pages.
    fn lost(&self, token: TokenHash, scope: LossScope) -> Result<(Vec<String>, usize), ErrorCode> {
        let mut query = LostFilesQuery {
            caller: Caller::from(&token),
            scope,
            volume: None,
            with_doubtful: false,
            from: None,
        };
        let (mut paths, mut pages) = (Vec::new(), 0);
        loop {
            let page = super::tenants::with_error_code(lost_files(&self.rows, &query))?;
            paths.extend(page.files.into_iter().map(|file| file.path));
            pages += 1;
            query.from = page.next;
            if query.from.is_none() {
                return Ok((paths, pages));
            }
        }
    }
}

fn offline() -> VolumeLoss {
    VolumeLoss { extent: Extent::Offline, ..VolumeLoss::suspected("a cause") }
}

#[test]
fn writes_rely_only_on_copies_that_are_believed_readable() {
    let audited = VolumeLoss { is_audited: true, unreadable: 1, ..VolumeLoss::suspected("") };
    // Whether an upload may skip its bytes, and whether a write without bytes succeeds.
    for (loss, state, is_trusted, is_usable) in [
        (audited.clone(), CopyState::Live, true, true),
        (VolumeLoss::suspected(""), CopyState::Live, false, true),
        (offline(), CopyState::Live, false, false),
        (audited.clone(), CopyState::Unreadable, false, false),
        (audited, CopyState::Abandoned, false, false),
    ] {
        let mut world = World::recording_losses();
        world.put("a", with_copy(1, 100)).unwrap();
        world.set_loss(Some(loss.clone()));
        world.set_state(1, 100, state);
        let (hash_only, context) = (without_copy(1), format!("{loss:?}, {state:?}"));
        let checked = query::check_put(&world.rows, &TOKEN, &put("b", hash_only), Some(&hash_only), None);
        assert_eq!(checked.unwrap().needs_no_upload, is_trusted, "{context}");
        assert_eq!(query::contents_owned(&world.rows, &TOKEN, &[chunk(1).hash]).unwrap(), [is_trusted]);
        let shared = crate::contents::cross_tenant::find_shareable_copy(&world.rows, &chunk(1).hash).unwrap();
        assert_eq!(shared.is_some(), is_trusted, "{context}");
        for (with_doubtful, is_omitted) in [(true, is_trusted), (false, is_usable)] {
            let scope = LossScope::Path("a".to_owned());
            let query = LostFilesQuery {
                caller: Caller::from(&TOKEN),
                scope,
                volume: None,
                with_doubtful,
                from: None,
            };
            assert_eq!(lost_files(&world.rows, &query).unwrap().files.is_empty(), is_omitted, "{context}");
        }
        assert_eq!(world.put("b", hash_only).err(), (!is_usable).then_some(ErrorCode::CopyGone), "{context}");
        world.put("c", with_copy(1, 101)).unwrap();
        assert_eq!(copy_in_use(&world, 1).0, copy(if is_trusted { 100 } else { 101 }).id, "{context}");
    }
}

#[test]
fn audit_result_does_not_hide_a_later_finding() {
    let mut world = World::recording_losses();
    world.put("a", with_copy(1, 100)).unwrap();
    world.put("b", with_copy(2, 101)).unwrap();
    world.act(report_damaged(1, 100)).unwrap();
    let before = record(&world.rows).unwrap().remove(&VOLUME);
    assert!(before.as_ref().is_some_and(VolumeLoss::is_failing));
    world.act(report_damaged(2, 101)).unwrap();
    world.op(Op::RecordLosses(vec![LossChange::Volume { volume: VOLUME, before, after: None }]));
    assert_eq!(record(&world.rows).unwrap()[&VOLUME].unreadable, 2);
}

#[test]
fn audit_never_revives_a_copy_that_is_marked_for_deletion() {
    let mut world = World::recording_losses();
    world.put("a", with_copy(1, 100)).unwrap();
    world.act(delete("a", false)).unwrap();
    world.op(Op::MarkGarbage { grace_ms: 0, max: 9 });
    world.set_state(1, 100, CopyState::Live);
    let row = CopyRow::decode(&world.rows[&keys::copy(&chunk(1).hash, copy(100).id)]).unwrap();
    assert_eq!(row.copy.state, CopyState::PendingDeletion);
}

#[test]
fn listing_names_each_lost_file_once_across_pages() {
    let mut world = World::recording_losses();
    let chunks_per_file = LOST_FILES_LOOKUPS_MAX as u32 * 2 + 64;
    // Each large file repeats content 1, and has one other chunk at this position.
    for (id, path, (position, content)) in
        [(1, "d/early", (0, 2)), (2, "d/intact", (70, 3)), (3, "d/late", (chunks_per_file - 1, 2))]
    {
        let (manifest, mut size) = (ManifestId::from_random(id), 0);
        for first_number in (0..chunks_per_file).step_by(64) {
            let contents = (first_number..first_number + 64).map(|n| if n == position { content } else { 1 });
            let to_ref = |n: u64| ChunkRef { chunk: chunk(n), new_copy: Some(copy(u128::from(n) + 100)) };
            let chunks: Vec<ChunkRef> = contents.map(to_ref).collect();
            let first_offset = size;
            size += chunks.iter().map(|chunk| u64::from(chunk.chunk.size)).sum::<u64>();
            let command = world.command(Action::AddReferences(AddReferences {
                manifest,
                first_number,
                first_offset,
                chunks,
            }));
            world.send(&command).unwrap();
        }
        let root = ContentHash([9; 32]);
        world
            .put(path, NewContent::Manifest { id: manifest, root, chunk_count: chunks_per_file, size })
            .unwrap();
    }
    world.put("d/small", without_copy(2)).unwrap();
    world.put("d/smaller", without_copy(2)).unwrap();
    world.put("e", without_copy(2)).unwrap();
    assert_eq!(
        world.lost(TOKEN, LossScope::Cluster),
        Ok((Vec::new(), 1)),
        "nothing is scanned without a loss"
    );

    world.set_loss(Some(VolumeLoss { is_audited: true, unreadable: 1, ..VolumeLoss::suspected("") }));
    world.set_state(2, 102, CopyState::Unreadable);
    let (paths, pages) = world.lost(TOKEN, LossScope::Cluster).unwrap();
    assert_eq!(paths, ["d/early", "d/late", "d/small", "d/smaller", "e"]);
    assert!(pages > 4, "{pages} pages");
    let at = |path: &str| world.lost(READER, LossScope::Path(path.into())).unwrap().0;
    assert_eq!(at("d/"), paths[..4]);
    assert_eq!(at("d/small"), ["d/small"]);
    assert_eq!(world.lost(READER, LossScope::Cluster), Err(ErrorCode::Forbidden));
}

#[test]
fn manifest_with_an_unreadable_chunk_does_not_become_a_file() {
    let mut world = World::recording_losses();
    let id = ManifestId::from_random(1);
    let chunks =
        [1, 2].map(|n| ChunkRef { chunk: chunk(n), new_copy: Some(copy(u128::from(n) + 100)) }).into();
    world
        .act(Action::AddReferences(AddReferences { manifest: id, first_number: 0, first_offset: 0, chunks }))
        .unwrap();
    let content = NewContent::Manifest { id, root: ContentHash([9; 32]), chunk_count: 2, size: 203 };
    world.set_loss(Some(offline()));
    assert_eq!(world.put("uploaded", content), Err(ErrorCode::Overloaded));
    world.set_loss(None);
    world.put("uploaded", content).unwrap();
    world.set_loss(Some(VolumeLoss { is_audited: true, abandoned: 1, ..VolumeLoss::suspected("") }));
    world.set_state(2, 102, CopyState::Abandoned);
    assert_eq!(world.put("copied", content), Err(ErrorCode::DataLost));
}

#[test]
fn lost_file_in_the_trash_is_listed_by_its_address() {
    let mut world = World::new();
    world.op(Op::ActivateVersion { version: STATE_VERSION });
    world.act(step(TRASH_ON, None, 0)).unwrap();
    world.put("a", with_copy(1, 100)).unwrap();
    world.set_loss(Some(offline()));
    world.act(delete("a", false)).unwrap();
    assert_eq!(world.lost(TOKEN, LossScope::Path(String::new())).unwrap().0, ["tenant:/@trash=1/a"]);
}

#[test]
fn restore_replaces_no_file_with_a_lost_one() {
    let mut world = World::new();
    world.op(Op::ActivateVersion { version: STATE_VERSION });
    world.act(step(TRASH_ON, None, 0)).unwrap();
    world.put("d/lost", with_copy(1, 100)).unwrap();
    world.put("d/intact", with_copy(2, 200)).unwrap();
    world.act(delete("d/", true)).unwrap();
    world.put("d/lost", with_copy(3, 300)).unwrap();
    world.put("d/intact", with_copy(4, 400)).unwrap();
    world.set_loss(Some(VolumeLoss { is_audited: true, abandoned: 1, ..VolumeLoss::suspected("") }));
    world.set_state(1, 100, CopyState::Abandoned);
    let size = |world: &World, path| {
        query::resolve(&world.rows, &TOKEN, path, ChunkRange::default()).unwrap().0.size
    };

    world.act(step(restore(Source::Trash(1), None, Existing::Replace), None, 1 << 64)).unwrap();
    assert_eq!([size(&world, "d/lost"), size(&world, "d/intact")], [103, 102]);
    // It stays in the trash, and can be restored once its data has returned.
    world.set_state(1, 100, CopyState::Live);
    world.act(step(restore(Source::Trash(1), None, Existing::Replace), None, 2 << 64)).unwrap();
    assert_eq!(size(&world, "d/lost"), 101);
}
