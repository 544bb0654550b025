//! Drives a headless Chromium through chromedriver, with the W3C WebDriver protocol.
//!
//! Chromium talks to chromedriver over a pipe and exits when it closes, so it cannot outlive the test. It resolves no
//! host name, so it reaches only loopback.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::support::ports::PortLease;
use crate::support::process::Process;
use crate::wait_until;

/// Every wait is this generous, because a busy machine can starve the browser.
pub const LIMIT: Duration = Duration::from_secs(120);
/// The field in which WebDriver returns the id of an element.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

/// A browser with one tab. Dropping it ends the browser.
#[derive(Debug)]
pub struct Browser {
    agent: ureq::Agent,
    /// The URL of the WebDriver session.
    session: String,
    _driver: Process,
    _port: PortLease,
}

impl Browser {
    /// Starts a browser with a temporary profile. Its downloads and the log of its driver go to `directory`.
    pub fn start(directory: &Path) -> Result<Browser> {
        let port = PortLease::take()?;
        let mut command = Command::new("chromedriver");
        command.arg(format!("--port={}", port.port()));
        let driver = Process::spawn("chromedriver", command, &directory.join("chromedriver.log"))?;
        let config = ureq::Agent::config_builder().timeout_global(Some(LIMIT)).http_status_as_error(false);
        let agent: ureq::Agent = config.build().into();
        let url = format!("http://{}", port.address());
        wait_until("chromedriver responds", LIMIT, || Ok(agent.get(format!("{url}/status")).call()?))?;
        let arguments = [
            "--headless=new",
            // Chromium's sandbox refuses to start as root.
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--disable-background-networking",
            "--no-proxy-server",
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
            "--remote-debugging-pipe",
            "--window-size=1400,1000",
        ];
        let wanted =
            json!({"goog:chromeOptions": {"args": arguments}, "goog:loggingPrefs": {"browser": "ALL"}});
        let mut browser = Browser { agent, session: format!("{url}/session"), _driver: driver, _port: port };
        let created = browser.send("", &json!({"capabilities": {"alwaysMatch": wanted}}))?;
        browser.session =
            format!("{url}/session/{}", created["sessionId"].as_str().context("no session id")?);
        let params = json!({"behavior": "allow", "downloadPath": std::fs::canonicalize(directory)?});
        browser
            .send("/goog/cdp/execute", &json!({"cmd": "Browser.setDownloadBehavior", "params": params}))?;
        Ok(browser)
    }

    pub fn open(&self, url: &str) -> Result<()> {
        self.send("/url", &json!({"url": url})).map(drop)
    }

    pub fn reload(&self) -> Result<()> {
        self.send("/refresh", &json!({})).map(drop)
    }

    pub fn resize(&self, width: u32, height: u32) -> Result<()> {
        let params = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        self.send(
            "/goog/cdp/execute",
            &json!({"cmd": "Emulation.setDeviceMetricsOverride", "params": params}),
        )
        .map(drop)
    }

    /// Runs the body of a JavaScript function in the page, and returns its result.
    pub fn run(&self, script: &str) -> Result<Value> {
        self.send("/execute/sync", &json!({"script": script, "args": []}))
    }

    /// Waits until the open dialog, or the page if none is open, shows `words`. Returns all of its text.
    pub fn wait_for(&self, words: &str) -> Result<String> {
        wait_until(&format!("the page shows {words:?}"), LIMIT, || {
            let text =
                self.run("return (document.querySelector('dialog[open]') ?? document.body).innerText")?;
            let text = text.as_str().unwrap_or_default();
            ensure!(text.contains(words), "it shows: {text}");
            Ok(text.to_owned())
        })
    }

    /// Clicks the enabled button or link with this text. While a dialog is open, only its contents count.
    pub fn click(&self, label: &str) -> Result<()> {
        let path = format!(
            "//*[self::button or self::a][normalize-space()='{label}'][not(@disabled)]\
             [ancestor::dialog[@open] or not(//dialog[@open])]"
        );
        self.act(&path, &[("click", json!({}))])
    }

    /// Replaces the text of the field with this name or id by typing.
    pub fn fill(&self, name: &str, text: &str) -> Result<()> {
        self.act(
            &format!("//*[@name='{name}' or @id='{name}']"),
            &[("clear", json!({})), ("value", json!({"text": text}))],
        )
    }

    pub fn select(&self, name: &str, value: &str) -> Result<()> {
        self.act(
            &format!("//select[@name='{name}' or @id='{name}']/option[@value='{value}']"),
            &[("click", json!({}))],
        )
    }

    /// Clicks the checkbox with this name or label.
    pub fn tick(&self, name: &str) -> Result<()> {
        let path = format!("//input[@type='checkbox'][@name='{name}' or @aria-label='{name}']");
        self.act(&path, &[("click", json!({}))])
    }

    /// Presses these keys one after the other, wherever the focus is.
    pub fn press(&self, keys: &str) -> Result<()> {
        let stroke = |key: char| ["keyDown", "keyUp"].map(|kind| json!({"type": kind, "value": key}));
        let strokes: Vec<Value> = keys.chars().flat_map(stroke).collect();
        self.send("/actions", &json!({"actions": [{"type": "key", "id": "keyboard", "actions": strokes}]}))
            .map(drop)
    }

    /// Returns the messages of the browser's console since the last call. They include uncaught errors and violations
    /// of the content security policy.
    pub fn take_log(&self) -> Result<Vec<Value>> {
        let log = self.send("/se/log", &json!({"type": "browser"}))?;
        log.as_array().cloned().context("the log is not a list")
    }

    /// Sends commands to an element, once it exists and accepts them.
    fn act(&self, path: &str, commands: &[(&str, Value)]) -> Result<()> {
        let done = wait_until(&format!("{path} can be used"), LIMIT, || {
            let found = self.send("/element", &json!({"using": "xpath", "value": path}))?;
            let id = found[ELEMENT].as_str().context("no element id")?;
            commands
                .iter()
                .try_for_each(|(name, body)| self.send(&format!("/element/{id}/{name}"), body).map(drop))
        });
        done.with_context(|| format!("the page shows: {}", self.wait_for("").unwrap_or_default()))
    }

    fn send(&self, path: &str, body: &Value) -> Result<Value> {
        let mut response = self.agent.post(format!("{}{path}", self.session)).send_json(body)?;
        let mut reply: Value = response.body_mut().read_json()?;
        ensure!(response.status().is_success(), "WebDriver {path}: {}", reply["value"]["message"]);
        Ok(reply["value"].take())
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // If this fails, the browser ends with its driver.
        let _ = self.agent.delete(&self.session).call();
    }
}
