//! Rules for the lock nodes: names, machines, memory, rollouts and the Redis user.

use super::values::{Mebibytes, has_labels, list, number, pods_labels, text};
use super::{MAX_TTL, Rendered, files, is_quorum, nodes, redis};
use lock_tests::acl;
use serde_json::{Value, json};

/// After a restart, the vote of a node does not count for `max_ttl` and this number of seconds.
const AFTER_MAX_TTL: u64 = 1;

/// The megabytes for the program, fragmentation and the buffers of the clients.
const OVERHEAD: u64 = 64;

/// So many of five nodes may fail.
const MAY_FAIL: u64 = 2;

const MORE_THAN_ALL_ZONES: u64 = 1000;

pub(super) fn names_resolve(rendered: &Rendered) -> Vec<String> {
    let Some(service) = rendered.find("Service", "lock-redis") else {
        return vec!["no Service lock-redis".to_owned()];
    };
    let spec = &service["spec"];
    let mut violations = Vec::new();
    let mut expect = |what: &str, is_true: bool| {
        if !is_true {
            violations.push(format!("expected: {what}"));
        }
    };
    expect("each node has a name", spec["clusterIP"] == "None");
    expect(
        "names resolve before a node is ready",
        spec["publishNotReadyAddresses"] == true,
    );
    expect(
        "the StatefulSet uses the Service",
        nodes(rendered)["spec"]["serviceName"] == "lock-redis",
    );
    expect(
        "the Service selects the nodes",
        has_labels(pods_labels(nodes(rendered)), &spec["selector"]),
    );
    let ports = list(&redis(rendered)["ports"]);
    let listens = ports
        .iter()
        .any(|it| it["name"] == "redis" && it["containerPort"] == 6379);
    expect("the server has the port 6379", listens);
    violations
}

pub(super) fn rollout_waits_for_votes(rendered: &Rendered) -> Vec<String> {
    if !is_quorum(rendered) {
        return Vec::new();
    }
    let spec = &nodes(rendered)["spec"];
    let without_vote = MAX_TTL + AFTER_MAX_TTL;
    let mut violations = Vec::new();
    if number(&spec["minReadySeconds"]) < without_vote {
        violations.push(format!("minReadySeconds {}", spec["minReadySeconds"]));
    }
    // A PodDisruptionBudget depends on the readiness probe, not on `minReadySeconds`.
    let ready_after = &redis(rendered)["readinessProbe"]["initialDelaySeconds"];
    if number(ready_after) < without_vote {
        violations.push(format!("ready after {ready_after}"));
    }
    if spec["updateStrategy"] != json!({"type": "RollingUpdate"}) {
        violations.push(format!("updateStrategy {}", spec["updateStrategy"]));
    }
    if spec["podManagementPolicy"] != "Parallel" {
        violations.push("after an outage, the nodes start one after the other".to_owned());
    }
    violations
}

pub(super) fn machines_are_different(rendered: &Rendered) -> Vec<String> {
    if !is_quorum(rendered) {
        return Vec::new();
    }
    let set = nodes(rendered);
    let pod = &set["spec"]["template"]["spec"];
    let term = |term: &Value, key: &str| {
        term["topologyKey"] == key
            && has_labels(pods_labels(set), &term["labelSelector"]["matchLabels"])
    };
    let mut violations = Vec::new();
    let required =
        &pod["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    if !list(required)
        .iter()
        .any(|it| term(it, "kubernetes.io/hostname"))
    {
        violations.push("two nodes may run on one machine".to_owned());
    }
    let spread = list(&pod["topologySpreadConstraints"]);
    let zones = |it: &&Value| term(it, "topology.kubernetes.io/zone");
    let Some(zones) = spread.iter().find(zones) else {
        violations.push("the nodes are not spread over zones".to_owned());
        return violations;
    };
    let is_production = set["metadata"]["namespace"] == "shop";
    if !is_production {
        return violations;
    }
    if zones["whenUnsatisfiable"] != "DoNotSchedule" {
        violations.push("production does not require three zones".to_owned());
    }
    // With fewer zones than `minDomains`, `maxSkew` is the limit for each zone. Otherwise, it counts from the emptiest zone.
    if number(&zones["minDomains"]) < MORE_THAN_ALL_ZONES {
        violations.push("a zone that is down can keep a pod pending in another zone".to_owned());
    }
    if number(&zones["maxSkew"]) != MAY_FAIL {
        violations.push(format!("at most {} nodes in a zone", zones["maxSkew"]));
    }
    violations
}

pub(super) fn memory_is_enough(rendered: &Rendered) -> Vec<String> {
    let container = redis(rendered);
    let mut command = list(&container["command"]).iter().map(text);
    let data = command
        .by_ref()
        .skip_while(|word| *word != "--maxmemory")
        .nth(1);
    let data = Mebibytes::of(data.unwrap_or_default());
    let limit = Mebibytes::of(text(&container["resources"]["limits"]["memory"]));
    let mut violations = Vec::new();
    if data == Mebibytes(0) || 2 * data.0 + OVERHEAD > limit.0 {
        violations.push(format!("{data:?} of data, {limit:?} of memory"));
    }
    if container["resources"]["requests"]["memory"] != container["resources"]["limits"]["memory"] {
        violations
            .push("the pod may be evicted because it uses more memory than it requests".to_owned());
    }
    if !text(&files(rendered)["redis.conf"]).contains("\nmaxmemory-policy noeviction\n") {
        violations.push("Redis may evict locks".to_owned());
    }
    violations
}

pub(super) fn user_is_the_documented_one(rendered: &Rendered) -> Vec<String> {
    let permissions = acl::command().into_iter().skip(3);
    let permissions: Vec<&str> = permissions
        .filter(|word| *word != "on" && !word.starts_with('>'))
        .collect();
    let rules = format!("\nrules='{}'\n", permissions.join(" "));
    let script = text(&files(rendered)["users.sh"]);
    let users: Vec<&str> = script
        .lines()
        .filter(|line| line.starts_with("user "))
        .collect();
    let expected = [
        "user default off",
        "user shop on $passwords $rules ${EXTRA_RULES:-}",
        "user operator $operator $rules +scan +config|get ${EXTRA_RULES:-}",
        "user probe on $probe resetchannels -@all +ping +info +scan +slowlog|get +slowlog|len +latency|latest +latency|histogram +client|list +config|get +acl|log",
    ];
    if script.contains(&rules) && users == expected {
        Vec::new()
    } else {
        vec![format!("{users:?}, not {expected:?} with {rules}")]
    }
}
