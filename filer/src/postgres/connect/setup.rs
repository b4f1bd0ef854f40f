//! Applies the session settings to a new connection.

use futures::future::join_all;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error};

pub(super) struct Setup {
    /// Whether to make sure first that no pooler shares the session.
    pub checks_pooler: bool,
    pub required: String,
    /// Settings that the database may lack.
    pub optional: Vec<String>,
    /// A statement that a usable host answers at once.
    pub health_check: &'static str,
}

pub(super) fn is_unknown_setting(code: &SqlState) -> bool {
    [SqlState::FEATURE_NOT_SUPPORTED, SqlState::UNDEFINED_OBJECT, SqlState::INVALID_PARAMETER_VALUE]
        .contains(code)
}

impl Setup {
    pub async fn run(&self, client: &Client) -> Result<(), Error> {
        client.batch_execute(&self.required).await?;
        let results = join_all(self.optional.iter().map(|setting| client.batch_execute(setting))).await;
        let mut errors = results.into_iter().filter_map(Result::err);
        errors.find(|error| !error.code().is_some_and(is_unknown_setting)).map_or(Ok(()), Err)
    }
}
