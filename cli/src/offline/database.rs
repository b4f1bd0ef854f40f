//! Locates the filers' shared database.

use hay_command::CommandError;
use hay_common::disk::RealDisk;
use hay_common::ids::ClusterId;
use hay_filer::PostgresAddress;
use hay_rpc::credential::ClusterKey;

use super::errors::local_error;
use crate::flags::DatabaseArgs;

/// Returns the address, in the mode that the database has, and the id of the cluster that the database must belong to.
pub async fn database(args: &DatabaseArgs) -> Result<(PostgresAddress, ClusterId), CommandError> {
    let database = args.postgres.address(args.insecure_no_tls).map_err(local_error)?;
    let path = &args.cluster_key;
    let key = ClusterKey::load(&RealDisk, path).map_err(local_error)?;
    let key =
        key.ok_or_else(|| CommandError::usage(format!("cluster key file {} not found", path.display())))?;
    Ok((database.detect_mode().await.map_err(local_error)?, key.cluster()))
}
