//! `lockctl` never uses another table, or weaker security, than the URL asks for.

use lock_tests::Authority;
use lock_tests::certificates::Validity;
use lock_tests::port::ReservedPort;

use crate::database::{site, with_receipts};
use crate::site::Site;

#[track_caller]
fn assert_inspects(site: &Site, url: &str, status: i32, text: &str) {
    let output = site.assert(&format!("LOCK_DATABASE='{url}' lockctl inspect k"), status);
    let output = format!("{output:?}");
    assert!(output.contains(text), "{url}: {output}");
    for wrong in ["hunter2", "check that the database runs"] {
        assert!(!output.contains(wrong), "{url}: {output}");
    }
}

#[test]
fn each_parameter_is_followed_or_refused() {
    let (site, postgres) = (site(), with_receipts());
    postgres.query(
        "CREATE SCHEMA app; CREATE TABLE app.lock_claims_v1 (LIKE lock_claims_v1 INCLUDING ALL)",
    );
    let form = "options=-csearch_path%3D";
    for (parameters, status, text) in [
        ("schema=app", 64, form),
        ("currentSchema=app", 64, form),
        ("search_path=app", 64, form),
        ("options=-csearch_path%3Dapp", 0, "free"),
        ("schema=public&connect_timeout=5&", 0, "in doubt"),
        (
            "options[search_path]=public&ssl-mode=prefer&statement-cache-capacity=0",
            0,
            "in doubt",
        ),
        ("ssl=true", 69, "TLS"),
        ("sslrootcert=system", 69, "TLS"),
        ("sslrootcert=system&sslmode=require", 64, "verify-full"),
        ("sslrootcert=/hunter2&sslmode=require", 64, "`sslrootcert`"),
        ("sslmod=require", 64, "unknown"),
        ("slmode=verify-full", 64, "unknown"),
        ("useTLS=hunter2", 64, "unknown"),
        ("hostname=hunter2", 64, "unknown"),
        ("database=hunter2", 64, "unknown"),
        ("requireAuth=hunter2", 64, "unknown"),
        ("loadBalanceHosts=true", 0, "in doubt"),
        ("db=hunter2", 64, "unknown"),
        ("current_schema=hunter2", 64, "unknown"),
        ("hunter2", 0, "unknown"),
        ("hunter2=hunter2", 0, "unknown"),
        ("pool_max_conns=10&statement_timeout=5000", 0, "in doubt"),
        ("serverVersion=15&socketTimeout=5", 0, "in doubt"),
        ("search_path=missing,public", 0, "in doubt"),
        ("schema=hunter2", 64, form),
        ("sslmode=hunter2", 64, "`sslmode`"),
        ("connect_timeout=5?sslmode=require", 64, "`&`"),
        ("password=hunter2#&sslmode=require", 64, "percent"),
        ("channel_binding=require", 64, "`channel_binding`"),
        ("gssencmode=require", 64, "`gssencmode`"),
        ("sslcrl=hunter2", 64, "`sslcrl`"),
        ("password=hunter2;sslmode=require", 64, "`&`"),
        ("options=-cwork_mem%3D8MB?password=hunter2", 64, "`&`"),
        ("options=a&options=b", 64, "only once"),
        ("ssl=1", 69, "TLS"),
        ("sslcert=/hunter2", 64, "`sslcert`"),
        ("hostaddr=127.0.0.1", 64, "one host"),
        ("host=a,b", 64, "one host"),
        ("user=stranger", 69, "check the URL"),
    ] {
        assert_inspects(
            &site,
            &format!("{}&{parameters}", postgres.url()),
            status,
            text,
        );
    }
    let url = postgres.url();
    for url in [
        url.replace("localhost:5432", ""),
        url.replace("localhost", ""),
        format!("“{url}”"),
        format!("«\u{a0}{url}\u{a0}»"),
    ] {
        assert_inspects(&site, &url, 0, "in doubt");
    }
    assert_inspects(
        &site,
        &url.replace("5432", "5432,other:5432"),
        64,
        "one host",
    );
    postgres.query("CREATE USER app SUPERUSER");
    assert_inspects(&site, &format!("{url}&user=app&schema=public"), 64, form);
    for name in ["schema=app", "currentSchema=app,public", "search_path=APP"] {
        assert_inspects(&site, &format!("{url}&user=app&{name}"), 0, "free");
    }
    for variable in ["PGSSLMODE=verify_full", "PGCHANNELBINDING=require"] {
        site.assert(
            &format!("{variable} lockctl --database '{url}' inspect k"),
            64,
        );
    }
    let other_table = format!("lockctl --database '{url}&{form}app' clear-result paid --yes");
    site.assert(&other_table, 2);
}

#[test]
fn it_verifies_the_certificate_whenever_psql_does() {
    let (site, mut postgres, authority) = (site(), with_receipts(), Authority::new("ours"));
    let (port, folder) = (
        postgres.restart_with_tls(&authority.certificate()),
        tempfile::tempdir().unwrap(),
    );
    let [ours, other] =
        [("ours", authority), ("other", Authority::new("other"))].map(|(name, authority)| {
            let file = folder.path().join(name);
            std::fs::write(&file, authority.pem()).unwrap();
            file.display().to_string()
        });
    let url =
        |parameters: &str| format!("postgres://tests@{}/postgres?{parameters}", port.address());
    for mode in [
        "sslmode=require",
        "ssl=true",
        "sslmode=verify-ca",
        "sslmode=verify-full",
    ] {
        assert_inspects(
            &site,
            &url(&format!("{mode}&sslrootcert={ours}")),
            0,
            "in doubt",
        );
        assert_inspects(
            &site,
            &url(&format!("{mode}&sslrootcert={other}")),
            69,
            "certificate",
        );
    }
    site.assert(
        &format!(
            "PGSSLROOTCERT={other} lockctl --database '{}' inspect k",
            url("sslmode=require")
        ),
        69,
    );
    assert_inspects(&site, &url("ssl=true"), 0, "in doubt");
    assert_inspects(
        &site,
        &url("sslmode=require&channel_binding=require"),
        0,
        "channel_binding",
    );
    for parameters in [
        "sslrootcert=system",
        "sslrootcert=system&ssl=true",
        "sslmode=verify-full&sslrootcert=system",
    ] {
        assert_inspects(&site, &url(parameters), 69, "certificate");
        site.assert(
            &format!(
                "SSL_CERT_FILE={ours} lockctl --database '{}' inspect k",
                url(parameters)
            ),
            0,
        );
    }
}

#[test]
fn a_certificate_for_another_name_gets_the_advice_to_use_that_name() {
    let (site, mut postgres, authority) = (site(), with_receipts(), Authority::new("ours"));
    let port = postgres.restart_with_tls(&authority.certificate_for(&["localhost"], Validity::Now));
    let root = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&root, authority.pem()).unwrap();
    let (port, root) = (port.number(), root.path().display());
    let url = |host| {
        format!("postgres://tests@{host}:{port}/postgres?sslmode=require&sslrootcert={root}")
    };
    assert_inspects(&site, &url("127.0.0.1"), 69, "keep `sslrootcert`");
    assert_inspects(&site, &url("localhost"), 0, "in doubt");
}

/// Nothing listens at the address, so only the socket could answer.
#[test]
fn an_address_never_leads_to_a_socket() {
    let (site, postgres) = (site(), with_receipts());
    let closed = ReservedPort::new();
    let (port, folder) = (closed.number(), tempfile::tempdir().unwrap());
    let socket = folder.path().join(format!(".s.PGSQL.{port}"));
    std::os::unix::fs::symlink(postgres.socket(), socket).unwrap();
    let folder = folder.path().display();

    let local = format!("PGHOST={folder}");
    let named = format!("&host={folder}");
    for (variables, parameters, status, text) in [
        (&*local, "", 0, "in doubt"),
        (&format!("{local} PGHOSTADDR="), "", 0, "in doubt"),
        (&local, "&hostaddr=127.0.0.1", 69, "database"),
        (&local, "&%68ostaddr=127.0.0.1", 69, "database"),
        (&format!("{local} PGHOSTADDR=127.0.0.1"), "", 69, "database"),
        (&format!("{local} PGHOSTADDR=db"), "", 64, "PGHOSTADDR"),
        (&local, "&hostaddr=db", 64, "IP address"),
        ("PGHOSTADDR=127.0.0.1", &named, 64, "PGHOSTADDR"),
    ] {
        let url = format!("postgres:///postgres?user=tests&port={port}{parameters}");
        let command = format!("{variables} lockctl --database '{url}' inspect k");
        let output = format!("{:?}", site.assert(&command, status));
        assert!(output.contains(text), "{command}: {output}");
    }
}

#[test]
fn the_certificate_must_name_the_host_or_else_the_address() {
    let (site, mut postgres, authority) = (site(), with_receipts(), Authority::new("ours"));
    let root = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&root, authority.pem()).unwrap();
    let root = root.path().display();

    for (name, with_host, without_host) in [("db.invalid", 0, 69), ("127.0.0.1", 69, 0)] {
        let port = postgres.restart_with_tls(&authority.certificate_for(&[name], Validity::Now));
        let settings = format!(
            "user=tests&port={}&sslmode=verify-full&sslrootcert={root}",
            port.number()
        );
        for (variables, host, parameters, status) in [
            ("", "db.invalid", "&hostaddr=127.0.0.1", with_host),
            ("", "", "&hostaddr=127.0.0.1&host=db.invalid", with_host),
            ("PGHOST=db.invalid", "", "&hostaddr=127.0.0.1", with_host),
            ("PGHOSTADDR=127.0.0.1", "db.invalid", "", with_host),
            ("", "", "&hostaddr=127.0.0.1", without_host),
            ("", "db.invalid", "&hostaddr=127.0.0.1&host=", without_host),
            ("PGHOSTADDR=127.0.0.1", "", "", without_host),
        ] {
            let url = format!("postgres://{host}/postgres?{settings}{parameters}");
            site.assert(
                &format!("{variables} lockctl --database '{url}' inspect k"),
                status,
            );
        }
    }
}

#[test]
fn a_password_that_sqlx_rejects_stays_secret() {
    let (site, mut postgres) = (site(), with_receipts());
    postgres.add_user_with_password("shop", "hunter2🔑");
    let url = postgres.url().replace("tests@", "shop:hunter2🔑@");
    for (command, status) in [("inspect k", 69), ("list", 69), ("check", 1)] {
        let output = site.assert(&format!("lockctl --database '{url}' {command}"), status);
        let output = format!("{output:?}");
        assert!(
            !output.contains("hunter2") && !output.contains('🔑'),
            "{output}"
        );
        assert!(output.contains("change the password"), "{output}");
    }
}

#[test]
fn it_works_through_a_pgbouncer_with_its_defaults() {
    let (site, postgres) = (site(), with_receipts());
    let pooler = postgres.pooler_with(2, "");
    assert_inspects(&site, &pooler.url, 0, "in doubt");
    assert_inspects(
        &site,
        &pooler.url.replace("/postgres?", "/other?"),
        69,
        "login",
    );
}
