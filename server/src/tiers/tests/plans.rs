//! Which directories a start opens, creates and records.

use std::path::{Path, PathBuf};

use hay_common::tiers::{BUCKET_LABEL, CODED_LABEL};

use super::tiers;
use crate::tiers::health::Health;
use crate::tiers::plan::Contents::{self, Empty, Files, Missing, Shards, Volumes};
use crate::tiers::plan::{Plan, PlanError, Purpose, Survey, as_recorded, plan};
use crate::tiers::record::Record;

const ALL_TIERS: &str = "--hot-dir /t/ssd --warm-dir /t/hdd --cold-url file:///t/archive";
/// The volume directory inside the data directory.
const DATA_VOLUME: &str = "/t/data/volume";
const HOT: &str = "/t/ssd/volume";
const WARM: &str = "/t/hdd/volume";
const COLD: &str = "/t/data/cold";

/// Plans a start, and checks that offline commands would find the same directories in its record.
fn plan_start(
    flags: &str,
    record: &Record,
    contents_by_path: &[(&str, Contents)],
) -> Result<Plan, PlanError> {
    let mut survey =
        Survey(contents_by_path.iter().map(|(path, contents)| (PathBuf::from(path), *contents)).collect());
    let plan = plan(&tiers(flags).unwrap(), record, &Health::default(), &survey)?;
    survey.0.extend(plan.create.iter().map(|path| (path.clone(), Empty)));
    let stored: Record = toml::from_str(&toml::to_string(&plan.record).unwrap()).unwrap();
    assert_eq!(as_recorded(Path::new("/t/data"), &stored, &survey), plan.directories);
    Ok(plan)
}

fn first_record(flags: &str) -> Record {
    plan_start(flags, &Record::default(), &[]).unwrap().record
}

/// Each directory with its label, and whether it is draining.
fn planned_directories(plan: &Plan) -> Vec<(&str, &str, bool)> {
    let all = plan.directories.iter();
    all.map(|dir| (dir.path.to_str().unwrap(), dir.label(), dir.purpose == Purpose::Draining)).collect()
}

#[test]
fn new_store_creates_only_configured_directories() {
    let plan = plan_start(ALL_TIERS, &Record::default(), &[]).unwrap();
    assert_eq!(
        planned_directories(&plan),
        [(HOT, "hot", false), (WARM, "warm", false), (COLD, BUCKET_LABEL, false)]
    );
    assert_eq!(plan.create, [HOT, WARM, COLD, "/t/archive"].map(PathBuf::from));
    assert_eq!(plan.cache.unwrap().0, Path::new("/t/ssd/promoted"));
    let again = plan_start(ALL_TIERS, &plan.record, &[(HOT, Volumes), (WARM, Files), (COLD, Files)]).unwrap();
    assert!(again.create.is_empty() && again.verify.is_empty() && again.delete.is_empty());
    assert_eq!(again.record, plan.record);
}

#[test]
fn existing_store_drains_into_new_hot_directory() {
    let plan = plan_start("--hot-dir /t/ssd", &Record::default(), &[(DATA_VOLUME, Volumes)]).unwrap();
    assert_eq!(planned_directories(&plan), [(HOT, "hot", false), (DATA_VOLUME, "hot", true)]);
    let emptied =
        plan_start("--hot-dir /t/ssd", &plan.record, &[(DATA_VOLUME, Files), (HOT, Volumes)]).unwrap();
    assert_eq!(planned_directories(&emptied), planned_directories(&plan));
    let removed = plan_start("--hot-dir /t/ssd", &emptied.record, &[(HOT, Volumes)]).unwrap();
    assert_eq!(planned_directories(&removed), [(HOT, "hot", false)]);
}

#[test]
fn data_directory_can_serve_as_either_tier() {
    let plan = plan_start("--warm-dir /t/hdd", &Record::default(), &[(DATA_VOLUME, Volumes)]).unwrap();
    assert_eq!(planned_directories(&plan), [(DATA_VOLUME, "hot", false), (WARM, "warm", false)]);
    assert_eq!(plan.record.directories[0].dir, None, "a copy of the store must not name the original");
    let plan =
        plan_start("--hot-dir /t/ssd --warm-dir /t/data", &Record::default(), &[(DATA_VOLUME, Volumes)])
            .unwrap();
    assert_eq!(planned_directories(&plan), [(HOT, "hot", false), (DATA_VOLUME, "warm", false)]);
}

#[test]
fn retired_directory_drains_and_leaves_record() {
    let record = first_record("--hot-dir /t/ssd --warm-dir /t/hdd");
    let plan = plan_start("--hot-dir /t/ssd", &record, &[(HOT, Volumes), (WARM, Volumes)]).unwrap();
    assert_eq!(planned_directories(&plan), [(HOT, "hot", false), (WARM, "warm", true)]);
    assert_eq!(plan.delete, [Path::new("/t/ssd/promoted")]);
    let emptied = plan_start("--hot-dir /t/ssd", &plan.record, &[(HOT, Volumes), (WARM, Files)]).unwrap();
    assert_eq!(emptied.record, first_record("--hot-dir /t/ssd"));
}

#[test]
fn start_with_unreachable_volumes_is_refused() {
    let record = first_record(ALL_TIERS);
    let refusal = |flags, [hot, warm, cold]: [Contents; 3]| {
        plan_start(flags, &record, &[(HOT, hot), (WARM, warm), (COLD, cold)]).err()
    };
    assert_eq!(refusal("", [Files, Volumes, Files]), Some(PlanError::NoTiers(WARM.into())));
    assert_eq!(refusal("", [Files, Files, Volumes]), Some(PlanError::NoBucket(COLD.into())));
    assert_eq!(
        refusal("--hot-dir /t/ssd", [Volumes, Files, Volumes]),
        Some(PlanError::NoBucket(COLD.into()))
    );
    assert_eq!(refusal(ALL_TIERS, [Volumes, Volumes, Missing]), Some(PlanError::Missing(COLD.into())));
    assert_eq!(refusal("--hot-dir /t/ssd", [Volumes, Missing, Files]), Some(PlanError::Missing(WARM.into())));
    assert_eq!(refusal(ALL_TIERS, [Empty, Volumes, Volumes]), None);
    assert_eq!(refusal("", [Files, Files, Files]), None);
}

#[test]
fn missing_directory_is_never_created_and_is_given_up_only_after_it_has_failed() {
    let both = "--hot-dir /t/ssd --warm-dir /t/hdd";
    let record = first_record(both);
    let started = plan_start(both, &record, &[(HOT, Volumes)]).unwrap();
    assert_eq!((started.create, &started.record), (Vec::new(), &record));

    let mut health = Health::default();
    health.mark_failed(Path::new(WARM), "missing");
    let start = |flags| plan(&tiers(flags).unwrap(), &record, &health, &Survey([(HOT.into(), Files)].into()));
    assert_eq!(planned_directories(&start("--hot-dir /t/ssd").unwrap()), [(HOT, "hot", false)]);
    assert_eq!(start(""), Err(PlanError::Missing(WARM.into())));
}

#[test]
fn coded_data_keeps_its_directories_open() {
    const CODED: &str = "/t/data/coded";
    let record = first_record("--hot-dir /t/ssd --warm-dir /t/hdd --erasure auto");
    assert!(record.coded);
    let start = |warm, coded| {
        plan_start("--hot-dir /t/ssd", &record, &[(HOT, Files), (WARM, warm), (CODED, coded)]).unwrap()
    };
    let all = [(HOT, "hot", false), (CODED, CODED_LABEL, false), (WARM, "warm", true)];
    assert_eq!(planned_directories(&start(Shards, Missing)), all);
    assert_eq!(planned_directories(&start(Files, Volumes)), all[..2]);
    assert!(!toml::to_string(&start(Files, Files).record).unwrap().contains("coded"));
}

#[test]
fn changed_bucket_directory_is_created_only_if_unused() {
    let record = first_record("--cold-url file:///t/archive");
    let created = |cold| {
        plan_start("--cold-url file:///t/other", &record, &[(DATA_VOLUME, Files), (COLD, cold)])
            .unwrap()
            .create
    };
    assert_eq!(created(Files), [Path::new("/t/other")]);
    assert!(created(Volumes).is_empty());
}

#[test]
fn non_empty_directories_are_verified_or_refused() {
    assert_eq!(
        plan_start(ALL_TIERS, &Record::default(), &[(WARM, Files)]).unwrap().verify,
        [Path::new(WARM)]
    );
    let refused = plan_start(ALL_TIERS, &Record::default(), &[("/t/ssd/promoted", Files)]);
    assert_eq!(refused, Err(PlanError::ForeignCache("/t/ssd/promoted".into())));
}
