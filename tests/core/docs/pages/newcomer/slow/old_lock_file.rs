//! The README's install command in a service that has had its lock file for a while. Only a git URL shows a conflict,
//! because Cargo unlocks the dependencies of a path.

use super::Project;
use crate::docs::pages::text::{read, repository};

/// A project that accepts any version of each crate's series, but has locked an old one.
fn locked_to(name: &'static str, versions: &[(&str, &str)]) -> Project {
    let project = Project::new(name, "");
    for (name, version) in versions {
        let (major, _) = version.split_once('.').unwrap();
        project.cargo(["add", &format!("{name}@{major}")]);
        project.cargo(["update", name, "--precise", version]);
    }
    project
}

#[test]
fn the_command_keeps_old_versions_that_the_library_accepts() {
    let versions = [
        ("once_cell", "1.17.0"),
        ("rustix", "1.1.4"),
        ("serde_json", "1.0.105"),
        ("thiserror", "2.0.0"),
    ];
    let project = locked_to("accepted", &versions);
    project.cargo(["add", "lock-runtime", "--git", &project.git_url()]);

    let tree = project.cargo(["tree", "--depth", "1"]);
    for (name, version) in versions {
        assert!(tree.contains(&format!("{name} v{version}\n")), "{tree}");
    }
}

#[test]
fn the_printed_remedy_works_for_a_version_below_the_minimum() {
    let project = locked_to("too_old", &[("tokio", "1.45.0")]);
    let url = project.git_url();
    let add = ["add", "lock-runtime", "--git", &url];
    let refused = project.cargo_command().args(add).output().unwrap();
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(error.contains("failed to select a version"), "{error}");

    let readme = read(&repository().join("README.md"));
    let (_, remedy) = readme.split_once("cannot select a version").unwrap();
    let remedy = remedy.split('`').nth(1).unwrap();
    project.cargo(remedy.split(' ').skip(1));
    project.cargo(add);
    let tree = project.cargo(["tree", "--depth", "1"]);
    assert!(tree.contains("lock-runtime v"), "{tree}");
}
