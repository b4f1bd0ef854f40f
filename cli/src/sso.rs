//! The browser's part of `hay login`.
//!
//! The issuer redirects to the console, which hands the code on to a loopback port. Dex and Google accept only
//! the exact addresses that a web application has registered, so they cannot redirect to a free port themselves.

use std::env;
use std::net::Ipv4Addr;
use std::pin::pin;
use std::process::{Command, Stdio};

use futures::{StreamExt, stream};
use hay_command::{CommandError, Context, Exit, Output};
use hay_common::error::ErrorCode;
use hay_http_client::config::SignIn;
use reqwest::Url;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::limits::{SSO_CONNECTIONS_MAX, SSO_RESPONSE_BYTES_MAX, SSO_TIMEOUT};
use crate::support::display::text;

/// The code, or the issuer's error.
type Outcome = Result<String, String>;

/// A sign-in that waits for the browser.
struct Pending {
    console: Url,
    state: String,
}

fn denied(message: String) -> CommandError {
    CommandError { exit: Exit::Denied, code: ErrorCode::Unauthenticated.to_string(), message }
}

/// Signs the user in with a browser, and checks that the server knows the user.
pub async fn sign_in(context: &Context) -> Result<SignIn, CommandError> {
    let Context { client, out, clock } = context;
    let invalid = || CommandError::local("the sign-in page has an invalid address; check the server's URL");
    let console = Url::parse(&format!("{}/ui/", client.server())).map_err(|_| invalid())?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let started = client.start_sso(console.as_str(), listener.local_addr()?.port()).await?;
    let url = Url::parse(&started.url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or_else(invalid)?;
    out.note(format_args!(
        "Sign in at this address:\n\n{url}\n\nIf the browser runs on another machine, paste the code that it shows."
    ));
    open_browser(&url);
    let pending = Pending { console, state: started.state };
    let outcome = tokio::select! {
        Some(outcome) = pending.redirected(&listener) => outcome,
        Some(outcome) = pending.pasted(*out) => outcome,
        () = tokio::time::sleep(SSO_TIMEOUT) => Err("the browser did not answer in time".to_owned()),
    };
    let code = outcome
        .map_err(|cause| denied(format!("the sign-in failed: {}; run `hay login` again", text(cause))))?;
    let issued = client.redeem_sso_ticket(&started.ticket, Some(&code)).await?;
    let subject = text(&issued.subject);
    let sign_in = SignIn::new(issued, clock.wall_ms());
    client.set_token(sign_in.token.clone());
    match client.whoami().await {
        Ok(_) => Ok(sign_in),
        Err(error) if error.code() == Some(ErrorCode::Unauthenticated) => Err(denied(format!(
            "the store has no user with the subject {subject} ({}); ask an administrator to correct the rule, or to \
             add the subject with `hay user identity add`",
            text(error.to_string())
        ))),
        Err(error) => Err(error.into()),
    }
}

fn open_browser(url: &Url) {
    let has_desktop = ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| env::var_os(name).is_some());
    if let Some(program) = env::var_os("BROWSER").or_else(|| has_desktop.then(|| "xdg-open".into())) {
        // If this fails, the user opens the printed address.
        let _ = Command::new(program)
            .arg(url.as_str())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
    }
}

impl Pending {
    /// Parses the console's query string. Returns `None` if it belongs to another sign-in.
    fn outcome(&self, query: &str) -> Option<Outcome> {
        let url = self.console.join(&format!("?{}", query.trim())).ok()?;
        let field =
            |name: &str| url.query_pairs().find(|pair| pair.0 == name).map(|pair| pair.1.into_owned());
        // A server could begin a sign-in at another store, to obtain the user's code for that store.
        if field("state")? != self.state || field("console")? != self.console.as_str() {
            return None;
        }
        field("error").map(Err).or_else(|| field("code").map(Ok))
    }

    async fn redirected(&self, listener: &TcpListener) -> Option<Outcome> {
        // Browsers open spare connections, which stay silent.
        let answers = stream::repeat(())
            .then(|()| listener.accept())
            .map(|accepted| async { self.answer(accepted.ok()?.0).await });
        pin!(answers.buffer_unordered(SSO_CONNECTIONS_MAX).filter_map(std::future::ready)).next().await
    }

    async fn answer(&self, mut connection: TcpStream) -> Option<Outcome> {
        let mut lines = BufReader::new((&mut connection).take(SSO_RESPONSE_BYTES_MAX)).lines();
        let request = lines.next_line().await.ok()??;
        while !lines.next_line().await.ok()??.is_empty() {}
        let outcome = request.strip_prefix("GET /?").and_then(|rest| self.outcome(rest.split(' ').next()?));
        let status = match outcome {
            Some(_) => format!("303 See Other\r\nLocation: {}?terminal", self.console),
            None => "404 Not Found".to_owned(),
        };
        let response = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        // The code is valid even if the browser has gone.
        let _ = connection.write_all(response.as_bytes()).await;
        outcome
    }

    /// Returns `None` at the end of the input.
    async fn pasted(&self, out: Output) -> Option<Outcome> {
        let mut lines = BufReader::new(tokio::io::stdin().take(SSO_RESPONSE_BYTES_MAX)).lines();
        loop {
            match self.outcome(&lines.next_line().await.ok()??) {
                None => out.note(format_args!("hay: that is not the code of this sign-in; copy all of it")),
                outcome => return outcome,
            }
        }
    }
}
