//! Headless Chromium, controlled through ChromeDriver with the WebDriver protocol.

mod controls;

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use reqwest::Method;
use rustix::process::{Pid, Signal, geteuid, kill_process_group};
use serde_json::{Value, json};

use super::{Api, eventually_async};

/// Timeout for a page condition. Even on a busy two-core machine a page takes only seconds.
const PAGE_TIMEOUT: Duration = Duration::from_secs(120);

const ARGUMENTS: &[&str] = &[
    "--headless=new",
    "--disable-gpu",
    // Containers often have a small /dev/shm.
    "--disable-dev-shm-usage",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--window-size=1360,1000",
    // On a busy machine, Chromium would otherwise log that the network is slow.
    "--force-effective-connection-type=4G",
    // No request can leave this machine.
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
];

/// ChromeDriver and its child processes, killed on drop.
struct Driver(Child);

impl Driver {
    /// Starts ChromeDriver and returns its URL.
    fn start() -> (Self, String) {
        let started = Command::new("chromedriver")
            // With port 0, it picks a port for IPv6 and exits if another test uses that port for IPv4.
            .arg(format!("--port={}", super::ports::free_address().port()))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            // The browser joins this process group and is killed with it.
            .process_group(0)
            .spawn();
        let mut driver = Self(started.unwrap_or_else(|e| {
            panic!("chromedriver: {e}: `scripts/setup.sh tests` installs what is missing")
        }));
        // Keep the pipe open, so that later output does not fail with a broken pipe.
        let stdout = driver.0.stdout.as_mut().expect("stdout is a pipe");
        let port = BufReader::new(stdout).lines().map_while(Result::ok).find_map(|line| {
            let (_, port) = line.split_once("successfully on port ")?;
            port.trim_end_matches('.').parse::<u16>().ok()
        });
        (driver, format!("http://127.0.0.1:{}", port.expect("ChromeDriver prints its port")))
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
    }
}

/// The id in WebDriver's reference to an element.
fn id_of(element: &Value) -> &str {
    element.as_object().and_then(|element| element.values().next()?.as_str()).expect("an element")
}

/// A browser with its own profile. Both are removed on drop.
pub struct Browser {
    api: Api,
    /// The path prefix of every WebDriver command.
    session: String,
    _driver: Driver,
    profile: tempfile::TempDir,
}

impl Browser {
    pub async fn start() -> Self {
        let profile = tempfile::Builder::new().prefix("hay-browser-").tempdir().unwrap();
        let mut arguments: Vec<String> = ARGUMENTS.iter().map(|&argument| argument.to_owned()).collect();
        arguments.push(format!("--user-data-dir={}", profile.path().display()));
        if geteuid().is_root() {
            // Chromium does not start as root without this.
            arguments.push("--no-sandbox".to_owned());
        }
        let capabilities = json!({
            // The tests' servers have self-signed certificates.
            "acceptInsecureCerts": true,
            "goog:loggingPrefs": { "browser": "ALL" },
            "goog:chromeOptions": { "args": arguments },
        });
        let (driver, url) = Driver::start();
        let mut browser =
            Self { api: Api::new(&url, None), session: "/session".to_owned(), _driver: driver, profile };
        let session_reply =
            browser.send_command("", json!({ "capabilities": { "alwaysMatch": capabilities } })).await;
        browser.session = format!("/session/{}", session_reply["sessionId"].as_str().expect("a session"));
        let downloads = json!({ "behavior": "allow", "downloadPath": browser.downloads() });
        browser.send_devtools_command("Browser.setDownloadBehavior", downloads).await;
        // By default a page records only its first 250 requests.
        let script = json!({ "source": "performance.setResourceTimingBufferSize(100000)" });
        browser.send_devtools_command("Page.addScriptToEvaluateOnNewDocument", script).await;
        browser
    }

    fn downloads(&self) -> PathBuf {
        self.profile.path().join("downloads")
    }

    /// Sends a WebDriver command and returns its value or its error.
    async fn try_command(&self, command: &str, payload: Value) -> Result<Value, String> {
        let path = format!("{}{command}", self.session);
        let response = self.api.send(Method::POST, &path, &[], payload.to_string()).await;
        let value = response.json()["value"].take();
        if response.is_success() {
            Ok(value)
        } else {
            Err(format!("{command}: {}: {}", value["error"], value["message"]))
        }
    }

    async fn send_command(&self, command: &str, payload: Value) -> Value {
        self.try_command(command, payload).await.unwrap_or_else(|error| panic!("{error}"))
    }

    async fn send_devtools_command(&self, command: &str, parameters: Value) {
        self.send_command("/goog/cdp/execute", json!({ "cmd": command, "params": parameters })).await;
    }

    /// Sets the width of the page, in CSS pixels.
    pub async fn set_width(&self, width: u32) {
        let metrics = json!({ "width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false });
        self.send_devtools_command("Emulation.setDeviceMetricsOverride", metrics).await;
    }

    pub async fn open(&self, url: &str) {
        self.send_command("/url", json!({ "url": url })).await;
    }

    /// Opens `url` in a new tab, which inherits no session storage. Returns the handle of the previous tab.
    pub async fn open_tab(&self, url: &str) -> Value {
        let current = self.api.send(Method::GET, &format!("{}/window", self.session), &[], "").await;
        let created = self.send_command("/window/new", json!({ "type": "tab" })).await;
        self.switch_to_tab(&created["handle"]).await;
        self.open(url).await;
        current.json()["value"].take()
    }

    pub async fn switch_to_tab(&self, handle: &Value) {
        self.send_command("/window", json!({ "handle": handle })).await;
    }

    /// The cookies that the browser sends to the page's address.
    pub async fn cookies(&self) -> Vec<Value> {
        let response = self.api.send(Method::GET, &format!("{}/cookie", self.session), &[], "").await;
        serde_json::from_value(response.ok().json()["value"].take()).unwrap()
    }

    /// Reloads the page.
    pub async fn refresh(&self) {
        self.send_command("/refresh", json!({})).await;
    }

    /// Runs `script` in the page as a function body, and returns its result.
    pub async fn run(&self, script: &str) -> Value {
        self.send_command("/execute/sync", json!({ "script": script, "args": [] })).await
    }

    /// Polls `script` until its result is not null, false or an empty string.
    pub async fn until(&self, script: &str) -> Value {
        eventually_async(script, PAGE_TIMEOUT, || async {
            match self.run(script).await {
                Value::Null | Value::Bool(false) => Err(format!("the page shows {}", self.text().await)),
                Value::String(text) if text.is_empty() => Err("empty result".to_owned()),
                value => Ok(value),
            }
        })
        .await
    }

    /// The visible text of the page.
    pub async fn text(&self) -> String {
        self.run("return document.body.innerText").await.as_str().unwrap_or_default().to_owned()
    }

    async fn element(&self, selector: &str) -> String {
        let found =
            self.send_command("/element", json!({ "using": "css selector", "value": selector })).await;
        id_of(&found).to_owned()
    }

    pub async fn click(&self, selector: &str) {
        let element = self.element(selector).await;
        self.send_command(&format!("/element/{element}/click"), json!({})).await;
    }

    /// Types into a field.
    pub async fn write(&self, selector: &str, text: &str) {
        let element = self.element(selector).await;
        self.send_command(&format!("/element/{element}/value"), json!({ "text": text })).await;
    }

    /// Selects files in a file input.
    pub async fn choose(&self, selector: &str, files: &[&Path]) {
        let files: Vec<&str> = files.iter().map(|file| file.to_str().expect("the path is UTF-8")).collect();
        self.write(selector, &files.join("\n")).await;
    }

    /// Drags a file or folder from outside the browser and drops it on an element.
    pub async fn drop_on(&self, selector: &str, path: &Path) {
        let center_script = format!(
            "const box = document.querySelector('{selector}').getBoundingClientRect();
             return [box.x + box.width / 2, box.y + box.height / 2]"
        );
        let center = self.run(&center_script).await;
        let data = json!({ "items": [], "files": [path], "dragOperationsMask": 1 });
        for event_type in ["dragEnter", "dragOver", "drop"] {
            let event = json!({ "type": event_type, "x": center[0], "y": center[1], "data": data });
            self.send_devtools_command("Input.dispatchDragEvent", event).await;
        }
    }

    /// Adds a header to every later request, including navigations.
    pub async fn add_header(&self, name: &str, value: &str) {
        let headers = json!({ "headers": { name: value } });
        self.send_devtools_command("Network.enable", json!({})).await;
        self.send_devtools_command("Network.setExtraHTTPHeaders", headers).await;
    }

    /// Limits the upload rate to `bytes` per second.
    pub async fn limit_upload_rate(&self, bytes: u32) {
        let conditions = json!({ "offline": false, "latency": 0, "download_throughput": 1 << 30, "upload_throughput": bytes });
        self.send_command("/chromium/network_conditions", json!({ "network_conditions": conditions })).await;
    }

    /// Returns the console messages since the last call.
    pub async fn log(&self) -> Vec<String> {
        self.messages(|_| true).await
    }

    /// Like [`Browser::log`], but without warnings and advice.
    pub async fn errors(&self) -> Vec<String> {
        self.messages(|entry| entry["level"] == "SEVERE").await
    }

    async fn messages(&self, is_wanted: impl Fn(&&Value) -> bool) -> Vec<String> {
        let entries = self.send_command("/se/log", json!({ "type": "browser" })).await;
        let entries = entries.as_array().into_iter().flatten().filter(is_wanted);
        entries.filter_map(|entry| entry["message"].as_str().map(str::to_owned)).collect()
    }
}
