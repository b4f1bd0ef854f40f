//! Interprets a request for a new volume, with the parameters of its storage class.

use std::ops::RangeInclusive;

use hay_http_client::remote::RemotePath;
use tonic::Status;

use crate::spec;

const PARENT: &str = "parent";
const ENFORCE_SIZE: &str = "enforceSize";

pub struct Claim {
    pub path: RemotePath,
    /// The acceptable quotas, if the class enforces sizes. A new volume gets the smallest.
    pub quota_bytes: Option<RangeInclusive<u64>>,
}

impl Claim {
    pub fn parse(request: &spec::CreateVolumeRequest) -> Result<Self, Status> {
        if request.name.is_empty() || request.name.contains('/') {
            return Err(Status::invalid_argument("a volume needs a name without a slash"));
        }
        let parameters = &request.parameters;
        if let Some(name) = parameters.keys().find(|name| ![PARENT, ENFORCE_SIZE].contains(&name.as_str())) {
            return Err(Status::invalid_argument(format!(
                "the parameter {name:?} is unknown; use `{PARENT}` or `{ENFORCE_SIZE}`"
            )));
        }
        let path = RemotePath::parse(parameters.get(PARENT).map_or("/volumes", String::as_str))
            .and_then(|parent| parent.join(&request.name))
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let quota_bytes = match parameters.get(ENFORCE_SIZE).map(|value| value.to_lowercase()).as_deref() {
            None | Some("false") => None,
            Some("true") => Some(sizes(request.capacity_range.unwrap_or_default())?),
            Some(value) => {
                return Err(Status::invalid_argument(format!(
                    "the parameter `{ENFORCE_SIZE}` is {value:?}; use \"true\" or \"false\""
                )));
            }
        };
        Ok(Self { path, quota_bytes })
    }
}

/// In CSI, a bound of 0 is unspecified.
fn sizes(range: spec::CapacityRange) -> Result<RangeInclusive<u64>, Status> {
    match (u64::try_from(range.required_bytes), u64::try_from(range.limit_bytes)) {
        (Ok(required @ 1..), Ok(0)) => Ok(required..=u64::MAX),
        (Ok(0), Ok(limit @ 1..)) => Ok(limit..=limit),
        (Ok(required @ 1..), Ok(limit)) if required <= limit => Ok(required..=limit),
        _ => Err(Status::out_of_range(
            "the class enforces sizes; request a positive size that does not exceed the claim's limit",
        )),
    }
}
