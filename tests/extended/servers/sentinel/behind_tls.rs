//! Sentinels and servers behind TLS.

use super::{TTL, lock_keys, manager};
use lock_runtime::{NodeSpec, Tls};
use lock_tests::sentinel::FAILOVER;
use lock_tests::{
    Authority, Certificate, DEADLINE, SentinelDeployment, cycle, eventually_async, ready,
};

#[tokio::test]
async fn locks_survive_a_failover_over_tls() {
    let certificate = Authority::default().certificate();
    let options = SentinelDeployment::options().behind_tls(&certificate, &certificate);
    let options = options.password("hunter2").sentinel_login("locks", "pw");
    let watched = options.start().await;
    let group = watched.group();
    let old = &group.servers()[0];
    let url = watched.url(group);
    assert!(url.starts_with("rediss+sentinel://"), "{url}");
    let locks = manager(&url);
    let request = locks.lock("k").ttl(TTL).wait(DEADLINE);
    let lease = request.acquire().await.expect("free");
    old.kill();
    let new = watched.moved_from(group, old).await;
    eventually_async(
        FAILOVER,
        "the lease is renewed on the new primary",
        || async {
            let renewed = lease.extend().await;
            renewed.map_err(|error| error.to_string())
        },
    )
    .await;
    lease.release().await.expect("held");
    cycle(&locks, "k", TTL).await;
    assert_eq!(lock_keys(new), [""; 0]);
}

#[tokio::test]
async fn the_certificates_of_servers_and_sentinels_are_both_checked() {
    let (server_authority, sentinel_authority) =
        (Authority::new("servers"), Authority::new("sentinels"));
    // Servers and sentinels also connect to each other, so all of them trust both authorities.
    let both_authorities = format!("{}{}", server_authority.pem(), sentinel_authority.pem());
    let certificate = |authority: &Authority| Certificate {
        issuer: both_authorities.clone(),
        ..authority.certificate()
    };
    let options = SentinelDeployment::options().behind_tls(
        &certificate(&server_authority),
        &certificate(&sentinel_authority),
    );
    let watched = options.replicas(0).start().await;
    let group = watched.group();
    let url = watched.url(group);
    let url = url.split_once('?').expect("options").0.to_owned() + "?replicas=0";
    let trusting = |pem: String| NodeSpec::from(&url).tls(Tls::new().ca_pem(pem));
    for (authority, untrusted) in [
        (&server_authority, watched.sentinels()[0].name()),
        (&sentinel_authority, group.servers()[0].name()),
    ] {
        let locks = manager(trusting(authority.pem()));
        eventually_async(DEADLINE, "a certificate is not trusted", || async {
            let error = locks.lock("k").ttl(TTL).acquire().await;
            let message = error.expect_err("not trusted").to_string();
            if message.contains("is of an authority that is not trusted")
                && message.contains(&untrusted)
            {
                Ok(())
            } else {
                Err(message)
            }
        })
        .await;
    }
    let locks = manager(trusting(both_authorities));
    ready(&locks).await;
    cycle(&locks, "k", TTL).await;
}
