//! Tests of moving metadata into PostgreSQL and back.

mod batched;

use hay_common::disk::SharedDisk;
use hay_real_postgres::Postgres as Server;

use super::*;
use crate::postgres::OpenError;

async fn put_files(filer: &Filer, sequences: std::ops::Range<u64>) {
    for n in sequences {
        let put = put(&format!("d/{n}"), with_copy(n % 40, u128::from(n)));
        let done = commit(filer, vec![command(n, Action::PutFile(put))]).await;
        assert_eq!(done[0].failure, None);
    }
}

async fn list_all(filer: &Filer) -> Vec<hay_common::model::EntryInfo> {
    call(filer, all_entries()).await.unwrap().entries
}

pub(super) async fn start_on_postgres(config: FilerConfig, database: &Address) -> Arc<Filer> {
    let deps =
        FilerDeps { disk: RealDisk::shared(), clock: SystemClock::shared(), random: SeededRandom::shared(7) };
    let filer = Filer::on_postgres(config, deps, database.clone()).await.unwrap();
    while filer.ready().is_err() {
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    filer
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_round_trips_through_postgres() {
    let dir = tempfile::tempdir().unwrap();
    let database = Address::parse(&Server::shared().database(), None).unwrap();
    let (config, disk): (_, SharedDisk) = (config(dir.path()), RealDisk::shared());
    let progress: Progress = Arc::new(|_| ());
    let import = || into_postgres(&config, disk.clone(), &database, progress.clone());
    assert!(matches!(import().await, Err(ConversionError::NoMetadata(_))));
    let filer = start(config.clone()).await;
    open_session(&filer).await;
    put_files(&filer, 1..300).await;
    let before = list_all(&filer).await;
    let refused = import().await.unwrap_err();
    assert!(
        matches!(refused, ConversionError::Store(OpenStoreError::InUse(_))),
        "the filer is running: {refused:?}"
    );
    filer.shutdown().await.unwrap();
    drop(filer);

    let imported = import().await.unwrap().unwrap();
    assert!(imported.rows > 900, "{imported:?}");
    assert_eq!(import().await.unwrap(), None, "the import is already complete");
    let deps =
        FilerDeps { disk: disk.clone(), clock: SystemClock::shared(), random: SeededRandom::shared(1) };
    let refused = Filer::start(config.clone(), deps).await.err().unwrap();
    assert!(matches!(refused, StartError::Store(OpenStoreError::InPostgres(_))), "{refused}");

    let filer = start_on_postgres(config.clone(), &database).await;
    assert_eq!(list_all(&filer).await, before);
    // Commands from before the move are still deduplicated, and new ones are applied.
    put_files(&filer, 295..400).await;
    let changed = list_all(&filer).await;
    assert_eq!(changed.len(), before.len() + 100);
    let export = || from_postgres(&config, disk.clone(), &database, progress.clone());
    assert!(matches!(export().await, Err(ConversionError::Postgres(OpenError::InUse(_)))));
    filer.shutdown().await.unwrap();
    drop(filer);

    export().await.unwrap().unwrap();
    assert_eq!(export().await.unwrap(), None, "the export is already complete");
    let filer = start(config.clone()).await;
    assert_eq!(list_all(&filer).await, changed);
    put_files(&filer, 399..405).await;
    assert_eq!(status(&filer).await.references, 404);
    filer.shutdown().await.unwrap();
    let elsewhere = FilerConfig { dir: dir.path().join("other"), ..config.clone() };
    let second_export = from_postgres(&elsewhere, disk.clone(), &database, progress.clone()).await;
    assert!(matches!(second_export, Err(ConversionError::Postgres(OpenError::Inactive))));
}

fn new_deps() -> FilerDeps {
    FilerDeps { disk: RealDisk::shared(), clock: SystemClock::shared(), random: SeededRandom::shared(3) }
}

/// Interrupts a move after each of its final steps. At most one side can start, and the same command finishes
/// the move.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_move_resumes_with_at_most_one_active_side() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::shared();
    let url = server.database();
    let name = url.rsplit('=').next().unwrap();
    let database = Address::parse(&url, None).unwrap();
    let (config, disk): (_, SharedDisk) = (config(dir.path()), RealDisk::shared());
    let progress: Progress = Arc::new(|_| ());
    let import = || into_postgres(&config, disk.clone(), &database, progress.clone());
    let export = || from_postgres(&config, disk.clone(), &database, progress.clone());
    let elsewhere = FilerConfig { dir: dir.path().join("new"), ..config.clone() };
    let assert_database_inactive = async || {
        let refused =
            Filer::on_postgres(elsewhere.clone(), new_deps(), database.clone()).await.err().unwrap();
        assert!(matches!(refused, StartError::Postgres(OpenError::Inactive)), "{refused}");
    };
    let assert_directory_inactive = async || {
        let refused = Filer::start(config.clone(), new_deps()).await.err().unwrap();
        assert!(matches!(refused, StartError::Store(OpenStoreError::InPostgres(_))), "{refused}");
    };
    let filer = start(config.clone()).await;
    open_session(&filer).await;
    put_files(&filer, 1..50).await;
    filer.shutdown().await.unwrap();
    drop(filer);

    // The copy commits, but a directory prevents the `in-postgres` marker from being written.
    let (marker, obstacle) = (config.dir.join("in-postgres"), config.dir.join("in-postgres.new"));
    std::fs::create_dir(&obstacle).unwrap();
    assert!(import().await.is_err());
    assert_eq!(server.psql(name, "SELECT count(*) > 50 FROM files"), "t");
    assert_database_inactive().await;
    std::fs::remove_dir(&obstacle).unwrap();
    // The files are still active, and writes made to them now must not be lost.
    let filer = start(config.clone()).await;
    put_files(&filer, 50..60).await;
    let files = list_all(&filer).await;
    filer.shutdown().await.unwrap();
    drop(filer);
    import().await.unwrap().unwrap();

    // The marker was written, but the database was not activated.
    let moved = std::fs::read_to_string(config.dir.join("moved")).unwrap();
    let deactivate = format!("UPDATE cluster SET inactive_since = now(), move_id = '{}'", moved.trim_end());
    server.psql(name, &deactivate);
    assert_database_inactive().await;
    assert_directory_inactive().await;
    import().await.unwrap().unwrap();
    server.psql(name, &deactivate);
    // The move can also be finished in the other direction, because both sides hold the same rows.
    export().await.unwrap().unwrap();
    assert_database_inactive().await;

    // An export that is complete except for removing the marker.
    import().await.unwrap().unwrap();
    export().await.unwrap().unwrap();
    std::fs::write(&marker, "").unwrap();
    assert_database_inactive().await;
    assert_directory_inactive().await;
    export().await.unwrap().unwrap();
    let filer = start(config.clone()).await;
    assert_eq!(list_all(&filer).await, files);
    filer.shutdown().await.unwrap();
}
