//! The message that carries a request of `hay_metadata::call`.

use hay_metadata::call::{AnyRequest, Routing};
use hay_metadata::caller::Caller;

use super::encode_named;
use crate::v1;

impl v1::QueryRequest {
    pub fn new(caller: Caller, request: &AnyRequest) -> Self {
        let by_tenant = request.description().routing == Routing::ByTenant;
        Self { caller: Some(caller.into()), request: encode_named(request), by_tenant }
    }
}
