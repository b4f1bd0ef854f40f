//! Conversions of the types in `hay_metadata::s3`, which travel in the postcard encoding.

use hay_common::error::Failure;
use hay_metadata::caller::TokenHash;
use hay_metadata::s3::{S3Query, S3Reply};

use super::{WireId, from_postcard, to_postcard};
use crate::v1;

impl v1::QueryS3Request {
    pub fn new(token: TokenHash, query: &S3Query) -> Self {
        Self { token_hash: token.to_wire(), query: to_postcard(query) }
    }
}

impl TryFrom<v1::QueryS3Request> for (TokenHash, S3Query) {
    type Error = Failure;

    fn try_from(request: v1::QueryS3Request) -> Result<Self, Failure> {
        let token = TokenHash::from_wire("query_s3.token_hash", &request.token_hash)?;
        Ok((token, from_postcard("query_s3.query", &request.query)?))
    }
}

impl From<S3Reply> for v1::QueryS3Reply {
    fn from(reply: S3Reply) -> Self {
        Self { reply: to_postcard(&reply) }
    }
}

impl TryFrom<v1::QueryS3Reply> for S3Reply {
    type Error = Failure;

    fn try_from(reply: v1::QueryS3Reply) -> Result<Self, Failure> {
        from_postcard("query_s3.reply", &reply.reply)
    }
}

#[cfg(test)]
mod tests {
    use hay_common::error::ErrorCode;
    use hay_metadata::action::Outcome;
    use hay_metadata::s3::{BucketRequest, RequestContext, S3Read, Written};

    use super::*;

    fn request<Op>(op: Op) -> BucketRequest<Op> {
        BucketRequest { bucket: "photos".into(), context: RequestContext::default(), op }
    }

    #[test]
    fn outcomes_round_trip() {
        let outcome = Outcome { s3: Some(Written::default()), ..Outcome::default() };
        assert_eq!(Outcome::try_from(v1::Outcome::from(Ok(outcome.clone()))), Ok(outcome));
    }

    #[test]
    fn query_must_be_complete_and_known() {
        let (token, query) = (TokenHash([7; 32]), request(S3Read::HeadBucket));
        let message = v1::QueryS3Request::new(token, &query);
        let decode = |query: Vec<u8>| {
            let message = v1::QueryS3Request { query: query.into(), ..message.clone() };
            <(TokenHash, S3Query)>::try_from(message).map_err(|failure| failure.code)
        };
        assert_eq!(decode(message.query.to_vec()), Ok((token, query)));
        let without_variant = &message.query[..message.query.len() - 1];
        assert_eq!(decode(without_variant.to_vec()), Err(ErrorCode::InvalidArgument));
        assert_eq!(decode([&message.query[..], &[0]].concat()), Err(ErrorCode::InvalidArgument));
        assert_eq!(decode([without_variant, &[127]].concat()), Err(ErrorCode::Overloaded));
    }
}
