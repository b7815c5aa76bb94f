//! Starts a seller as a child process, sends it orders, and prints its responses.

use std::io::{Write, stdout};
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::seller::{Order, Pause};

pub(crate) struct Process {
    name: &'static str,
    child: Child,
    orders: ChildStdin,
    responses: Lines<BufReader<ChildStdout>>,
}

impl Process {
    pub(crate) fn start(name: &'static str, file: &Path, has_attribute: bool) -> Result<Self> {
        let mut child = Command::new(std::env::current_exe()?)
            .arg("--sell-from")
            .arg(file)
            .args((!has_attribute).then_some("--without-attribute"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let id = child.id().context("the seller has ended")?;
        writeln!(stdout(), "Seller {name} is process {id}.")?;
        let orders = child.stdin.take().context("the seller has no input")?;
        let responses = child.stdout.take().context("the seller has no output")?;
        Ok(Self {
            name,
            child,
            orders,
            responses: BufReader::new(responses).lines(),
        })
    }

    pub(crate) async fn order(&mut self, id: i64) -> Result<()> {
        self.order_until(id, Pause::Never).await
    }

    pub(crate) async fn order_until(&mut self, id: i64, pause: Pause) -> Result<()> {
        let line = serde_json::to_string(&Order { id, pause })? + "\n";
        self.orders.write_all(line.as_bytes()).await?;
        let response = self.responses.next_line().await?;
        let response = response.with_context(|| format!("seller {} has ended", self.name))?;
        Ok(writeln!(
            stdout(),
            "  {}, order {id}: {response}",
            self.name
        )?)
    }

    /// Kills the seller. On Unix, this sends `SIGKILL`, so the process cannot clean up.
    pub(crate) async fn kill(mut self) -> Result<()> {
        writeln!(stdout(), "  {} is killed", self.name)?;
        Ok(self.child.kill().await?)
    }

    pub(crate) async fn stop(mut self) -> Result<()> {
        drop(self.orders);
        let status = self.child.wait().await?;
        ensure!(status.success(), "seller {}: {status}", self.name);
        Ok(())
    }
}
