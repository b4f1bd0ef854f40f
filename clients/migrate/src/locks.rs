//! Gives each copy the retention and the legal hold of its original.

use futures::{TryStreamExt, stream};
use hay_s3::documents::lock;

use crate::error::{Error, Result};
use crate::run::Run;
use crate::s3::Resource;
use crate::settings::{Bucket, is_unset};
use crate::source::resource_of;
use crate::state::MapReader;
use crate::version::Mapping;

pub(crate) async fn copy_locks(run: Run<'_>, bucket: &Bucket) -> Result<()> {
    let path = run.state.map_path(&bucket.name);
    if !path.exists() {
        return Err(Error::Refused(format!(
            "its locks cannot be copied without {}; restore that file",
            path.display()
        )));
    }
    let mut map = MapReader::open(&path)?;
    let mut count = 0;
    let lines = stream::iter(std::iter::from_fn(|| map.next().transpose()));
    let copies = lines.try_for_each_concurrent(run.options.jobs.get(), |line| {
        count += 1;
        run.reporter.step("locking", &bucket.name, count);
        async move {
            // A folder marker has no versions to lock.
            for mapping in line.versions.iter().filter(|_| !line.key.ends_with('/')) {
                let result = copy_lock(run, bucket, &line.key, mapping).await;
                result.map_err(|error| error.about(format!("cannot lock {:?}", line.key)))?;
            }
            Ok(())
        }
    });
    copies.await
}

async fn copy_lock(run: Run<'_>, bucket: &Bucket, key: &str, mapping: &Mapping) -> Result<()> {
    let Some(copy) = mapping.target.as_ref().filter(|copy| !copy.is_delete_marker()) else { return Ok(()) };
    let original = resource_of(bucket, key, &mapping.source);
    let copy = Resource::object(&bucket.name, key).version(&copy.id);
    // HEAD would omit the locks silently if the source's key may not read them.
    let read = async |name| {
        let document = run.source.reader.setting(&original, name).await?;
        Ok::<_, Error>(document.filter(|document| !is_unset(document)))
    };
    let retention = read("retention").await?.map_or(Ok(None), |document| lock::parse_retention(&document))?;
    let retention = retention.filter(|retention| retention.until_ms > run.environment.clock.wall_ms());
    let is_held = read("legal-hold").await?.map_or(Ok(false), |document| lock::parse_hold(&document))?;
    if let Some(retention) = retention {
        run.target.put_document(&copy.subresource("retention"), lock::write_retention(retention)).await?;
    }
    if is_held {
        run.target.put_document(&copy.subresource("legal-hold"), lock::write_hold(is_held)).await?;
    }
    run.reporter.report.lock().counts.locked_versions += u64::from(is_held || retention.is_some());
    Ok(())
}
