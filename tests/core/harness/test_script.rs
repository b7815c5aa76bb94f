//! `scripts/test` says what a machine lacks before it builds anything.

use std::process::Command;

/// Runs the script with shell functions in place of programs, and without apt-get or the servers. Returns its errors.
fn errors_with(functions: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let script = format!(
        r#"ln -s $(type -P bash dirname id mkdir uname) "$1"
        set -a
        cargo() {{ [[ $1 == fmt ]] || echo "the build has started" >&2; }}
        {functions}
        PATH=$1 LOCK_REDIS_BIN= LOCK_POSTGRES_BIN=$1 ../scripts/test"#
    );
    let mut bash = Command::new("bash");
    bash.args(["-c", &script, "bash"]).arg(folder.path());
    let output = bash
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(
        !output.status.success() && !errors.contains("the build has started"),
        "{errors}"
    );
    errors
}

#[test]
fn on_macos_it_names_what_works() {
    let errors = errors_with("uname() { echo Darwin; }");
    assert!(
        errors.contains("Linux or WSL") && errors.contains("cargo test"),
        "{errors}"
    );
}

#[test]
fn without_apt_it_lists_every_missing_tool() {
    let errors = errors_with("");
    for tool in ["redis-server", "PostgreSQL", "python3"] {
        assert!(errors.contains(tool), "{errors}");
    }
}

#[test]
fn sudo_asks_for_its_password_first() {
    let errors =
        errors_with("id() { echo 1000; }; apt-get() { :; }; sudo() { echo Password: >&2; false; }");
    assert!(errors.contains("Password:"), "{errors}");
}
