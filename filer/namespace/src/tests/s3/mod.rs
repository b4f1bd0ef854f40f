//! Tests of the S3 API's commands and queries, and the [`S3World`] driver that they share.

use hay_metadata::s3::*;

use super::*;

mod buckets;
mod edits;
mod histories;
mod key_policies;
mod lifecycle;
mod multipart;
mod objects;
mod sizes;
mod transfer;
mod undo;

/// The bucket that [`S3World::new`] creates.
const BUCKET: &str = "bucket";

/// A [`World`] in which the S3 API is active. `write` and `read` use the administrator's token and `BUCKET`.
struct S3World {
    world: World,
}

fn request<Op>(bucket: &str, op: Op) -> BucketRequest<Op> {
    BucketRequest { bucket: bucket.to_owned(), context: RequestContext::default(), op }
}

impl S3World {
    fn new() -> Self {
        let mut s3 = Self { world: World::new() };
        s3.world.op(Op::ActivateVersion { version: STATE_VERSION });
        s3.create_bucket(TOKEN, BUCKET).unwrap();
        s3
    }

    /// Returns a base for ids that no other command uses.
    fn seed(&self) -> u128 {
        u128::from(self.world.sequence + 1) << 16 | 0x53 << 48
    }

    fn create_bucket(&mut self, token: TokenHash, name: &str) -> Result<Written, S3Code> {
        let create = CreateBucket::plain(EntryId::from_random(self.seed()));
        self.write_as(token, name, S3Write::CreateBucket(create))
    }

    fn command(&mut self, token: TokenHash, bucket: &str, op: S3Write) -> ClientCommand {
        ClientCommand { token, ..self.world.command(Action::S3(Box::new(request(bucket, op)))) }
    }

    /// Applies a command, then checks the invariants of all rows.
    fn send(&mut self, command: &ClientCommand) -> Result<Written, S3Code> {
        let reply = self.world.op(Op::Client(command.clone()));
        check_invariants(&self.world.rows);
        match reply {
            Reply::Client(Ok(Answer::S3(written))) => Ok(written),
            Reply::Client(Err(failure)) => Err(S3Code::of(&failure).0),
            other => panic!("{other:?}"),
        }
    }

    fn write_as(&mut self, token: TokenHash, bucket: &str, op: S3Write) -> Result<Written, S3Code> {
        let command = self.command(token, bucket, op);
        self.send(&command)
    }

    fn write(&mut self, op: S3Write) -> Result<Written, S3Code> {
        self.write_as(TOKEN, BUCKET, op)
    }

    fn read_as<T: TryFrom<S3Reply>>(&self, token: TokenHash, bucket: &str, op: S3Read) -> Result<T, S3Code> {
        match crate::s3::query(&self.world.rows, &token, &request(bucket, op), &()) {
            Ok(reply) => Ok(T::try_from(reply).ok().expect("reply of another type")),
            Err(Refusal::Failure(failure)) => Err(S3Code::of(&failure).0),
            Err(Refusal::Rows(error)) => panic!("{error}"),
        }
    }

    fn read<T: TryFrom<S3Reply>>(&self, op: S3Read) -> Result<T, S3Code> {
        self.read_as(TOKEN, BUCKET, op)
    }

    fn set(&mut self, setting: Setting) -> Result<Written, S3Code> {
        self.write(S3Write::SetBucket(setting))
    }

    /// An object with default settings, and with ids that are unique to the next command.
    fn new_object(&self, key: &str) -> NewObject {
        NewObject {
            key: key.to_owned(),
            settings: ObjectSettings::default(),
            condition: WriteCondition::default(),
            entry_id: EntryId::from_random(self.seed()),
            directory_seed: self.seed() + 1,
        }
    }

    fn put(&mut self, key: &str, content: NewContent) -> Result<Written, S3Code> {
        self.write(put_object(self.new_object(key), content))
    }
}

fn put_object(object: NewObject, content: NewContent) -> S3Write {
    let digests = Digests { etag: ETag { digest: [7; 16], parts: 0 }, checksum: None, nonce: None };
    S3Write::PutObject(PutObject { object, data: ObjectData::Stored(content), digests })
}
