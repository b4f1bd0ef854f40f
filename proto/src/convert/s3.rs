//! Conversions of the types in `hay_metadata::s3`, which travel in the postcard encoding.

use hay_common::error::Failure;
use hay_metadata::caller::TokenHash;
use hay_metadata::s3::{ObjectLookup, S3Query, S3Reply};

use super::{WireId, from_postcard, to_postcard};
use crate::v1;

impl v1::QueryS3Request {
    pub fn new(token: TokenHash, query: &S3Query) -> Self {
        Self { token_hash: token.to_wire(), query: to_postcard(query), reads_is_native: true }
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
        let is_native = matches!(&reply, S3Reply::Object(ObjectLookup::Found(found)) if found.is_native);
        Self { reply: to_postcard(&reply), is_native }
    }
}

impl TryFrom<v1::QueryS3Reply> for S3Reply {
    type Error = Failure;

    fn try_from(reply: v1::QueryS3Reply) -> Result<Self, Failure> {
        let mut decoded = from_postcard("query_s3.reply", &reply.reply)?;
        if let Self::Object(ObjectLookup::Found(found)) = &mut decoded {
            found.is_native = reply.is_native;
        }
        Ok(decoded)
    }
}

#[cfg(test)]
mod tests {
    use hay_common::error::ErrorCode;
    use hay_metadata::action::{Action, Outcome};
    use hay_metadata::s3::{BucketRequest, RequestContext, S3Read, S3Write, Written};

    use super::*;

    fn request<Op>(op: Op) -> BucketRequest<Op> {
        BucketRequest { bucket: "photos".into(), context: RequestContext::default(), op }
    }

    #[test]
    fn commands_and_their_outcomes_round_trip() {
        let action = Action::S3(Box::new(request(S3Write::DeleteBucket)));
        assert_eq!(Action::try_from(v1::command::Op::from(action.clone())), Ok(action));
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
