//! `hay presign`.

use hay_api::{NarrowTokenRequest, PresignMethod, PresignRequest};
use hay_command::{CommandError, Context, Exit};
use hay_http_client::remote::RemotePath;

use crate::flags::PresignArgs;

/// Prints a URL or a narrow token with which someone without an account can download or upload a path.
pub async fn presign(args: PresignArgs, context: Context) -> Result<Exit, CommandError> {
    let path = RemotePath::parse_argument(&args.path)?;
    if let Some(access) = args.access {
        let request = NarrowTokenRequest {
            path: path.absolute(),
            access: access.into(),
            max_size: args.max_size,
            expires_in: Some(args.expires.as_secs()),
        };
        return print_token(&request, &path, &context).await;
    }
    let request = PresignRequest {
        path: path.absolute(),
        method: if args.upload { PresignMethod::Upload } else { PresignMethod::Download },
        expires_in: Some(args.expires.as_secs()),
        inline: args.inline,
    };
    let created = context.client.presign(&request).await;
    let created = created.map_err(|error| CommandError::from(error).about(&path.display()))?;
    if context.out.json() {
        context.out.value(&created)?;
        return Ok(Exit::Ok);
    }
    // Only the URL goes to stdout, so that a script can capture it.
    context.out.line(&created.url)?;
    let usage = if args.upload { " To upload, open it in a browser or run: curl -T FILE 'URL'" } else { "" };
    context.out.note(format!(
        "The URL is valid until {}. Its id in the audit log is {}.{usage}",
        created.expires_at, created.id
    ));
    Ok(Exit::Ok)
}

async fn print_token(
    request: &NarrowTokenRequest,
    path: &RemotePath,
    context: &Context,
) -> Result<Exit, CommandError> {
    let created = context.client.create_narrow_token(request).await;
    let created = created.map_err(|error| CommandError::from(error).about(&path.display()))?;
    if context.out.json() {
        context.out.value(&created)?;
        return Ok(Exit::Ok);
    }
    context.out.line(&created.token)?;
    context.out.note(format!(
        "The token is valid until {}. Its id in the audit log is {}. Send it as: Authorization: Bearer TOKEN",
        created.expires_at, created.id
    ));
    Ok(Exit::Ok)
}
