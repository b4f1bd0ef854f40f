//! Tests of moves to and from the distributed mode.

use std::sync::Once;

use hay_common::limits::SESSION_WINDOW;
use hay_common::random::SystemRandom;
use hay_namespace::rows::MemoryRows;
use hay_namespace::schema::keys::{self, Family};
use hay_namespace::schema::values::{Row, SessionRow};

use super::*;

/// A stopped filer with 49 files, and an empty database.
struct Fixture {
    dir: tempfile::TempDir,
    config: FilerConfig,
    url: String,
    database: Address,
}

impl Fixture {
    async fn new() -> Self {
        let (dir, url) = (tempfile::tempdir().unwrap(), Server::shared().database());
        let config = config(dir.path());
        let filer = start(config.clone()).await;
        open_session(&filer).await;
        put_files(&filer, 1..50).await;
        filer.shutdown().await.unwrap();
        Self { dir, config, database: Address::parse(&url, None).unwrap().distributed(true), url }
    }

    fn import(&self) -> Move {
        Move {
            config: self.config.clone(),
            deps: FilerDeps { random: SystemRandom::shared().unwrap(), ..new_deps() },
            from: None,
            to: Some(self.database.clone()),
            preload: None,
            progress: Arc::new(|_| ()),
        }
    }

    fn export(&self) -> Move {
        Move { from: Some(self.database.clone()), to: None, ..self.import() }
    }

    /// Returns the number of rows written.
    async fn preload(&self, rows: &MemoryRows) -> Result<u64, ConversionError> {
        let path = self.dir.path().join("backup");
        drop(std::fs::remove_file(&path));
        store::export_rows(rows, &path, &|| Ok(())).unwrap();
        Ok(Move { preload: Some(path), ..self.import() }.run().await?.unwrap().written)
    }

    fn sql(&self, sql: &str) -> String {
        Server::shared().psql(self.url.rsplit('=').next().unwrap(), sql)
    }

    /// Makes the database refuse new rows that meet the condition.
    fn refuse(&self, condition: &str) {
        self.sql(&format!(
            "ALTER TABLE haystore_rows DROP CONSTRAINT IF EXISTS refusal, \
             ADD CONSTRAINT refusal CHECK (NOT ({condition})) NOT VALID"
        ));
    }

    fn values(&self) -> String {
        self.sql("SELECT value, count(*) FROM haystore_rows WHERE key >= '\\x01' GROUP BY value")
    }

    /// Whether a filer starts on the directory, and whether one starts on the database.
    async fn active(&self) -> [bool; 2] {
        let elsewhere = FilerConfig { dir: self.dir.path().join("other"), ..self.config.clone() };
        let filers = [
            Filer::start(self.config.clone(), new_deps()).await,
            Filer::on_postgres(elsewhere, new_deps(), self.database.clone()).await,
        ];
        for filer in filers.iter().flatten() {
            filer.shutdown().await.unwrap();
        }
        filers.map(|filer| filer.is_ok())
    }
}

fn numbered(numbers: std::ops::Range<u16>, value: u8) -> MemoryRows {
    numbers.map(|n| ([&[Family::Entry as u8], &n.to_be_bytes()[..]].concat(), vec![value])).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_differences_are_written_and_interrupted_batches_resume() {
    let fixture = Fixture::new().await;
    let rows = numbered(0..3_000, 1);
    fixture.preload(&MemoryRows::new()).await.unwrap();
    fixture.refuse("key = '\\x200900'");
    fixture.preload(&rows).await.unwrap_err();
    fixture.refuse("false");
    assert_eq!(fixture.preload(&rows).await.unwrap(), 3_000 - 2_048);
    let rows = numbered(10..3_005, 1);
    assert_eq!(fixture.preload(&rows).await.unwrap(), 15);

    // A batch commits, but that is not recorded. Then the source returns to its earlier rows.
    let obstacle = fixture.config.dir.join("move/progress.new");
    std::fs::create_dir(&obstacle).unwrap();
    fixture.preload(&numbered(0..100, 2)).await.unwrap_err();
    std::fs::remove_dir(&obstacle).unwrap();
    fixture.preload(&rows).await.unwrap();
    assert_eq!(fixture.values(), "\\x01|2995");

    // The database loses rows between two runs.
    fixture.sql("DELETE FROM haystore_rows WHERE key >= '\\x200b00'");
    assert!(matches!(fixture.preload(&rows).await, Err(ConversionError::Different)));
    assert_eq!(fixture.preload(&rows).await.unwrap(), 3_005 - 0xb00);
    assert_eq!(fixture.values(), "\\x01|2995");

    // It stores something other than what it was sent.
    fixture.sql(
        "CREATE FUNCTION damage() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN new.value = ''x''; RETURN new; END'; \
         CREATE TRIGGER damage BEFORE INSERT ON haystore_rows FOR EACH ROW WHEN (new.key = '\\x04') \
         EXECUTE FUNCTION damage()",
    );
    assert!(matches!(fixture.import().run().await, Err(ConversionError::Different)));
    assert_eq!(fixture.active().await, [true, false]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ring_gets_only_the_replies_of_the_window() {
    let (fixture, id) = (Fixture::new().await, SessionId::from_random(1));
    for highest in [SESSION_WINDOW + 5, 5] {
        let mut rows = MemoryRows::from([4, 5, SESSION_WINDOW + 5].map(|n| (keys::answer(id, n), vec![])));
        rows.insert(keys::session(id), SessionRow { expires_ms: 1, highest, used_ms: 0 }.encode());
        fixture.preload(&rows).await.unwrap();
        let older = if highest == 5 { "\\x0000000000000004\n" } else { "" };
        let ring = fixture.sql("SELECT value FROM haystore_rows WHERE key >= '\\x32' ORDER BY key");
        assert_eq!(ring, format!("{older}\\x{highest:016x}"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_switch_leaves_at_most_one_active_side() {
    let fixture = Fixture::new().await;
    let obstacle = fixture.config.dir.join("in-postgres.new");
    std::fs::create_dir(&obstacle).unwrap();
    fixture.import().run().await.unwrap_err();
    std::fs::remove_dir(&obstacle).unwrap();
    assert_eq!(fixture.active().await, [true, false]);
    let filer = start(fixture.config.clone()).await;
    put_files(&filer, 50..60).await;
    let files = list_all(&filer).await;
    filer.shutdown().await.unwrap();
    drop(filer);

    for (finish, active) in [(fixture.export(), [true, false]), (fixture.import(), [false, true])] {
        // The row of an active owner has no move id.
        fixture.refuse("key = '\\x00720001' AND length(value) < 32");
        fixture.import().run().await.unwrap_err();
        fixture.refuse("false");
        assert_eq!(fixture.active().await, [false, false]);
        assert!(matches!(fixture.preload(&MemoryRows::new()).await, Err(ConversionError::InactiveSource)));
        finish.run().await.unwrap();
        assert_eq!(fixture.active().await, active);
    }
    let filer = start_on_postgres(fixture.config.clone(), &fixture.database).await;
    assert_eq!(list_all(&filer).await, files);
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_during_an_export_stop_it_and_are_counted_once() {
    let fixture = Fixture::new().await;
    fixture.import().run().await.unwrap();
    let late = || SESSION_WINDOW - 5..SESSION_WINDOW + 5;
    let (config, database, once) = (fixture.config.clone(), fixture.database.clone(), Once::new());
    let progress = Arc::new(move |_| {
        once.call_once(|| {
            tokio::runtime::Handle::current().block_on(async {
                let filer = start_on_postgres(config.clone(), &database).await;
                put_files(&filer, late()).await;
                filer.shutdown().await.unwrap();
            });
        });
    });
    let refused = Move { progress, ..fixture.export() }.run().await;
    assert!(matches!(refused, Err(ConversionError::Postgres(OpenError::Changed))), "{refused:?}");
    let exported = fixture.export().run().await.unwrap().unwrap();
    assert_eq!(fixture.import().run().await.unwrap().unwrap().content, exported.content);

    let filer = start_on_postgres(fixture.config.clone(), &fixture.database).await;
    let files = list_all(&filer).await;
    // These are retries, which get their stored replies.
    put_files(&filer, 45..50).await;
    put_files(&filer, late()).await;
    assert_eq!((list_all(&filer).await, status(&filer).await.references), (files, 59));
    filer.shutdown().await.unwrap();
}
