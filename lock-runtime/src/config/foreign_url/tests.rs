use crate::config::node_url::read;
use crate::manager::LockManager;
use crate::node::redis::Endpoint;

/// Formats everything that a URL configures, including the passwords that `Debug` hides.
fn meaning(url: &str) -> String {
    let node = read(url).unwrap_or_else(|reason| panic!("{url}: {reason}"));
    let mut logins = vec![&node.login];
    if let Endpoint::Sentinels(sentinels) = &node.endpoint {
        logins.push(&sentinels.login);
    }
    let logins: Vec<_> = logins
        .iter()
        .map(|it| (it.username(), it.password(), it.db(), it.protocol()))
        .collect();
    format!("{node:?} {logins:?}")
}

#[test]
fn the_protocol_option_is_accepted_and_has_no_effect() {
    for url in [
        "redis://u:p@h/2?",
        "valkeys://h?ca=/a&",
        "unix:///path?db=1&pass=p&",
        "redis+cluster://a,b?",
        "redis-sentinel://a?sentinelServiceName=g&",
    ] {
        for version in ["2", "3", "resp2", "resp3"] {
            assert_eq!(meaning(&format!("{url}protocol={version}")), meaning(url));
        }
    }
}

#[test]
fn a_fred_url_means_the_same_as_its_native_form() {
    for (fred, native) in [
        ("redis-cluster://a", "redis+cluster://a:6379"),
        ("Valkey-Cluster://a/0", "redis+cluster://a:6379"),
        (
            "redis-cluster://u:p%2C+@a:1?node=b:2&node=c%3A3&node=[::1]:4",
            "redis+cluster://u:p%2C+@a:1,b:2,c:3,[::1]:4",
        ),
        (
            "redis-cluster://:p@a?node=A:6379&node=b:2&node=b:2",
            "redis+cluster://:p@a,b:2",
        ),
        (
            "rediss-cluster://a?ca=/a+b&node=b:2&replicas=1",
            "rediss+cluster://a,b:2?ca=/a+b&replicas=1",
        ),
        (
            "redis-sentinel://a?sentinelServiceName=g&node=a:26379",
            "redis+sentinel://a:26379/g",
        ),
        (
            "valkeys-sentinel://u:p@a:1/3?node=b:2&sentinelServiceName=my%2Dgroup",
            "rediss+sentinel://u:p@a:1,b:2/my-group/3",
        ),
        (
            "redis-sentinel://a/?sentinelServiceName=g&sentinelUsername=s&sentinelPassword=a+b%2B%26=",
            "redis+sentinel://a/g?sentinel_user=s&sentinel_password=a%20b+%26=",
        ),
    ] {
        assert_eq!(meaning(fred), meaning(native), "{fred}");
    }
}

#[test]
fn an_unsupported_form_names_its_equivalent() {
    for (url, equivalent) in [
        ("rediss://h/#insecure", "pin=/file"),
        ("rediss://h?protocol=3#insecure", "pin=/file"),
        ("rediss-cluster://h#insecure", "pin=/file"),
        ("redis://h?protocol=4", "resp3"),
        ("redis://h?node=b:1", "redis+cluster://"),
        ("redis://h?sentinelServiceName=g", "redis+sentinel://"),
        (
            "redis+sentinel://h/g?sentinelPassword=p",
            "sentinel_password",
        ),
        ("redis://h?db=1", "/database"),
        ("redis://h?user=u&pass=p", "user:password@"),
        ("redis+unix://u:p@h/path", "redis+unix:///path[?user="),
        ("unix:/path", "redis+unix:///path"),
        ("redis-cluster://h/1", "only database 0 is supported"),
        ("redis-cluster://h?node=b", "node=host:port"),
        ("redis-cluster://h?node=b%40c:1", "node=host:port"),
        ("redis-cluster://h?node=b:1,c:2", "node=host:port"),
        ("redis-sentinel://h/0", "sentinelServiceName="),
        ("redis-sentinel://h?sentinelServiceName=g%2F1", "letters"),
        (
            "redis-sentinel://h?sentinelServiceName=g&sentinelServiceName=i",
            "twice",
        ),
        (
            "redis-sentinel://h?sentinelServiceName=g&sentinelPassword=a@b",
            "%40",
        ),
    ] {
        let reason = read(url).expect_err(url);
        assert!(reason.contains(equivalent), "{url}: {reason}");
    }
}

#[test]
fn a_list_is_split_between_urls_only() {
    for list in [
        "redis://a?protocol=3,redis://b?protocol=3,redis://c?protocol=3",
        "redis-cluster://:p,w@a?node=b:1",
        "redis-sentinel://a?sentinelPassword=p,w&sentinelServiceName=g",
    ] {
        LockManager::builder()
            .prefix("")
            .node(crate::NodeSpec::from(list).replicas(0))
            .build()
            .expect(list);
    }
}

#[test]
fn no_part_of_a_password_is_shown() {
    let odd = [
        "", "/", "?", "#", "@", ":", ",", "&", "%", "?node=", "&node=",
    ];
    for (before, after) in odd.iter().flat_map(|one| odd.map(|other| (one, other))) {
        let password = format!("1{before}hunter2:1{after}");
        for url in [
            format!("redis-cluster://u:{password}@h?node=b:1"),
            format!("redis-sentinel://u:{password}@h?sentinelServiceName=g"),
            format!("redis-sentinel://h?sentinelServiceName=g&sentinelPassword={password}"),
            format!("redis+unix://u:{password}@h/path"),
        ] {
            let builder = LockManager::builder().nodes(url.as_str());
            let shown = format!("{builder:?}");
            let shown = format!("{shown} {:?}", builder.build().err());
            assert!(!shown.contains("hunter2"), "{url}: {shown}");
        }
    }
}
