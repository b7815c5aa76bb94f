//! Runs the containers and probes of a pod as processes of this machine. They have the files, the environment and the
//! user of the manifest, and no capabilities.
//!
//! Three things differ from a cluster. Volumes are folders of the test. Ports are free ports on loopback. The programs
//! are those of this machine, not of an image. The user owns no files here, so a container can only write to its
//! volumes.

use crate::deploy::kubernetes::render::Rendered;
use crate::deploy::kubernetes::rules::values::{containers, list, number, text};
use crate::operators::repository;
use lock_tests::DEADLINE;
use lock_tests::port::ReservedPort;
use lock_tests::processes::{Peer, example, lockctl};
use lock_tests::version::installed;
use rustix::process::geteuid;
use serde_json::Value;
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The keys and values of all Secrets.
pub(crate) type Secrets<'a> = &'a [(&'a str, &'a str)];

/// The path of `lockctl` in its images.
const LOCKCTL: &str = "/usr/local/bin/lockctl";

pub(crate) struct Pod {
    workload: Value,
    name: String,
    secrets: Vec<(String, String)>,
    directory: TempDir,
    port: ReservedPort,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    Succeeded(String),
    Failed(String),
    /// The probe took longer than its `timeoutSeconds`.
    TimedOut,
}

impl Pod {
    /// The pod with this number, and its volumes.
    pub(crate) fn new(
        rendered: &Rendered,
        workload: &Value,
        number: usize,
        secrets: Secrets<'_>,
    ) -> Self {
        let directory = TempDir::with_prefix("lock-tests-").expect("a temporary directory");
        fs::set_permissions(directory.path(), Permissions::from_mode(0o755))
            .expect("the folder is writable");
        let pod = Self {
            name: format!("{}-{number}", text(&workload["metadata"]["name"])),
            workload: workload.clone(),
            secrets: owned(secrets),
            directory,
            port: ReservedPort::new(),
        };
        pod.make_volumes(rendered);
        pod
    }

    /// The address of its server.
    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port.number())
    }

    /// The file that has this path in a container.
    pub(crate) fn file(&self, path: &str) -> PathBuf {
        PathBuf::from(self.localize(path))
    }

    /// Puts `lockctl` where the user of the pod can read it.
    pub(crate) fn with_lockctl(self) -> Self {
        let (built, path) = (lockctl::command(), self.file(LOCKCTL));
        if fs::hard_link(built.get_program(), &path).is_err() {
            fs::copy(built.get_program(), &path).expect("the folder is writable");
        }
        self
    }

    /// Runs the init containers. The error is the error output of the one that failed.
    pub(crate) fn initialize(&self) -> Result<(), String> {
        for container in list(&self.spec()["initContainers"]) {
            let mut command = self.run(text(&container["name"]));
            let output = command.stdin(Stdio::null()).output();
            let output = output.unwrap_or_else(|error| panic!("{command:?}: {error}"));
            if !output.status.success() {
                return Err(String::from_utf8_lossy(&output.stderr).into_owned());
            }
        }
        Ok(())
    }

    /// Starts a container with additional arguments.
    pub(crate) fn start(&self, container: &str, arguments: &[&str]) -> Peer {
        let mut command = self.run(container);
        command.args(arguments);
        Peer::start(command)
    }

    /// Runs the command of a probe, with the timeout of the probe.
    pub(crate) fn probe(&self, container: &str, kind: &str) -> ProbeResult {
        let probe = &self.container(container)[kind];
        let command = self.command(container, &probe["exec"]["command"]);
        run_within(
            command,
            Duration::from_secs(number(&probe["timeoutSeconds"])),
        )
    }

    /// Starts the `preStop` hook, which runs before a container gets SIGTERM.
    pub(crate) fn pre_stop(&self, container: &str) -> Peer {
        let hook = &self.container(container)["lifecycle"]["preStop"]["exec"]["command"];
        Peer::start(self.command(container, hook))
    }

    /// The value of an environment variable, after the references to other variables are replaced.
    pub(crate) fn variable(&self, container: &str, name: &str) -> String {
        let variables = self.environment(self.container(container));
        let found = variables.into_iter().find(|(it, _)| it == name);
        found
            .unwrap_or_else(|| panic!("{container} has no {name}"))
            .1
    }

    /// The time from the start of the shutdown until the pod is killed.
    pub(crate) fn grace_period(&self) -> Duration {
        Duration::from_secs(number(&self.spec()["terminationGracePeriodSeconds"]))
    }

    /// The command of a container with its arguments. By default, it is the program that the image is named after.
    pub(crate) fn run(&self, container: &str) -> Command {
        let content = self.container(container);
        let image = text(&content["image"]).rsplit('/').next();
        let image = image.and_then(|image| image.split(':').next());
        let mut words = list(&content["command"]).to_vec();
        if words.is_empty() {
            words.extend(image.map(Value::from));
        }
        words.extend_from_slice(list(&content["args"]));
        self.command(container, &words.into())
    }

    /// Runs a command as in a container: with its user and its environment only.
    pub(crate) fn command(&self, container: &str, words: &Value) -> Command {
        let container = self.container(container);
        let variables = self.environment(container);
        let mut command = Command::new("setpriv");
        command.args(["--no-new-privs", "--inh-caps=-all"]);
        if geteuid().is_root() {
            let id = number(&self.spec()["securityContext"]["runAsUser"]);
            command.args([format!("--reuid={id}"), format!("--regid={id}")]);
            command.args(["--clear-groups", "--bounding-set=-all"]);
        }
        command.arg("--");
        let words = list(words)
            .iter()
            .map(|word| expand(text(word), &variables));
        command.args(words.map(|word| program(&self.localize(&word), text(&container["image"]))));
        command.env_clear().current_dir("/");
        let path = std::env::var("PATH").expect("PATH is set");
        // As in the images, this folder is first.
        command.env(
            "PATH",
            format!("{}:{path}", self.localize("/usr/local/sbin")),
        );
        command.envs(variables);
        command
    }

    fn spec(&self) -> &Value {
        &self.workload["spec"]["template"]["spec"]
    }

    fn container(&self, name: &str) -> &Value {
        let mut all = containers(&self.workload);
        let found = all.find(|container| container["name"] == name);
        found.unwrap_or_else(|| panic!("{} has no container {name}", self.name))
    }

    /// The environment variables in their order, because a value can only refer to earlier ones.
    fn environment(&self, container: &Value) -> Vec<(String, String)> {
        let mut variables = Vec::new();
        for variable in list(&container["env"]) {
            let name = text(&variable["name"]);
            let from = &variable["valueFrom"];
            let value = if let Some(key) = from["secretKeyRef"]["key"].as_str() {
                let is_missing = self.secrets.iter().all(|(name, _)| name != key);
                if is_missing && from["secretKeyRef"]["optional"] == true {
                    continue;
                }
                self.secret(key)
            } else if from["fieldRef"]["fieldPath"] == "metadata.name" {
                self.name.clone()
            } else {
                expand(text(&variable["value"]), &variables)
            };
            variables.push((name.to_owned(), value));
        }
        variables
    }

    fn secret(&self, key: &str) -> String {
        let found = self.secrets.iter().find(|(name, _)| name == key);
        found
            .unwrap_or_else(|| panic!("no Secret has the key {key}"))
            .1
            .clone()
    }

    fn make_volumes(&self, rendered: &Rendered) {
        let claims = list(&self.workload["spec"]["volumeClaimTemplates"]);
        for claim in claims {
            self.make_volume(text(&claim["metadata"]["name"]));
        }
        for volume in list(&self.spec()["volumes"]) {
            let directory = self.make_volume(text(&volume["name"]));
            let map = volume["configMap"]["name"].as_str();
            let files = map.map(|map| &rendered.get("ConfigMap", map)["data"]);
            for (name, content) in files.and_then(Value::as_object).into_iter().flatten() {
                fs::write(directory.join(name), self.localize(text(content)))
                    .expect("the folder is writable");
                if let Some(mode) = volume["configMap"]["defaultMode"].as_u64() {
                    let mode = Permissions::from_mode(mode.try_into().expect("the mode fits"));
                    fs::set_permissions(directory.join(name), mode)
                        .expect("the folder is writable");
                }
            }
            if volume["secret"].is_object() {
                self.write_secrets(&directory, &self.secrets);
            }
        }
    }

    /// Replaces the Secrets and their files, as the kubelet does after a change.
    pub(crate) fn change_secrets(&mut self, secrets: Secrets<'_>) {
        self.secrets = owned(secrets);
        let directory = self.file("/run/secrets/lock-redis");
        for file in fs::read_dir(&directory).expect("the folder is readable") {
            fs::remove_file(file.expect("the folder is readable").path())
                .expect("the folder is writable");
        }
        self.write_secrets(&directory, &self.secrets);
    }

    fn write_secrets(&self, directory: &Path, secrets: &[(String, String)]) {
        for (name, value) in secrets {
            let file = directory.join(name);
            fs::write(&file, value).expect("the folder is writable");
            self.chown_to_pod(&file);
        }
    }

    fn make_volume(&self, name: &str) -> PathBuf {
        let directory = self.directory.path().join("volumes").join(name);
        fs::create_dir_all(&directory).expect("the folder is writable");
        self.chown_to_pod(&directory);
        directory
    }

    fn chown_to_pod(&self, path: &Path) {
        if geteuid().is_root() {
            let id = number(&self.spec()["securityContext"]["runAsUser"]);
            let id = u32::try_from(id).expect("the user id fits");
            chown(path, Some(id), Some(id)).expect("root may change the owner of a file");
        }
    }

    /// Replaces the paths and the ports of the container with those on this machine.
    fn localize(&self, content: &str) -> String {
        let mut mounts: Vec<(&str, &str)> = containers(&self.workload)
            .flat_map(|container| list(&container["volumeMounts"]))
            .map(|mount| (text(&mount["mountPath"]), text(&mount["name"])))
            .collect();
        // Longest path first, because a replacement can contain a shorter path such as `/data`.
        mounts.sort_unstable_by_key(|(path, _)| std::cmp::Reverse(path.len()));
        mounts.dedup();
        let mut content = content.to_owned();
        for (path, volume) in mounts {
            let folder = self.directory.path().join("volumes").join(volume);
            content = content.replace(path, &folder.display().to_string());
        }
        let port = self.port.number().to_string();
        content
            .replace("6379", &port)
            .replace("0.0.0.0:8080", &self.address())
            .replace(
                LOCKCTL,
                &self.directory.path().join("lockctl").to_string_lossy(),
            )
    }
}

/// The path of a program of an image. The Redis server has the major version of the image, even if the other tests
/// use another one.
pub(crate) fn program(word: &str, image: &str) -> String {
    let path = match word {
        "payments" | "cron" => example(word).get_program().to_owned(),
        "redis_exporter" => exporter(),
        "redis-server" if image.starts_with("valkey/valkey:9.1.") => {
            let server = repository("target/conda/valkey-9.1/bin/redis-server");
            let advice = "this test needs Valkey: run `scripts/test --tools servers`";
            assert!(server.exists(), "{advice}");
            server.into()
        }
        "redis-server" => {
            let (_, version) = image.rsplit_once(':').expect("the image has a tag");
            assert!(
                version.starts_with("8."),
                "{image} needs another server in scripts/setup"
            );
            installed("8.8").into()
        }
        _ => word.into(),
    };
    path.into_string().expect("the path is UTF-8")
}

fn exporter() -> OsString {
    let path = repository("target/prometheus/usr/bin/prometheus-redis-exporter");
    assert!(
        path.exists(),
        "{} is missing: run `scripts/test --tools prometheus`, which installs it",
        path.display()
    );
    path.into()
}

/// Replaces `$(NAME)` with the value of the variable. An unknown name stays as it is.
fn expand(value: &str, variables: &[(String, String)]) -> String {
    variables
        .iter()
        .fold(value.to_owned(), |text, (name, value)| {
            text.replace(&format!("$({name})"), value)
        })
}

fn owned(secrets: Secrets<'_>) -> Vec<(String, String)> {
    let pairs = secrets.iter();
    pairs
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect()
}

fn run_within(mut command: Command, timeout: Duration) -> ProbeResult {
    assert!(
        !timeout.is_zero() && timeout < DEADLINE,
        "unexpected timeout of a probe: {timeout:?}"
    );
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command
        .spawn()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let started = Instant::now();
    while child.try_wait().expect("the child exists").is_none() {
        if started.elapsed() >= timeout {
            child.kill().expect("the child exists");
            child.wait().expect("the child exists");
            return ProbeResult::TimedOut;
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    let output = child.wait_with_output().expect("the process has ended");
    let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if output.status.success() {
        ProbeResult::Succeeded(text)
    } else {
        ProbeResult::Failed(text + &String::from_utf8_lossy(&output.stderr))
    }
}
