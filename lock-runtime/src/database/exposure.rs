//! Keeps `lock_claims_v1` out of the HTTP API that Supabase and `PostgREST` generate for a schema.
//!
//! That API runs its requests as the roles `anon` and `authenticated`, to which Supabase grants every new table. Its
//! clients could then read all stored results, or delete them so that payments run again.

use super::failure::Cause;
use super::statements::{
    BEGIN_TABLE_CHANGE, HAS_ACCESS, HAS_PRIVILEGE, HAS_ROW_SECURITY, OWN_PRIVILEGES,
};
use super::{DatabaseError, Dialect, Session};
use crate::telemetry::{log, log_or_print};

/// A driver would log the warnings of a harmless `REVOKE` at each start of a service that does not own the table.
const HIDE_WARNINGS: &str = "SET LOCAL client_min_messages = error";

#[derive(Clone, Copy, PartialEq)]
pub(crate) struct ApiRole {
    name: &'static str,
    revoke: &'static str,
}

const API_ROLES: [ApiRole; 2] = [
    ApiRole {
        name: "anon",
        revoke: "REVOKE ALL ON lock_claims_v1 FROM anon",
    },
    ApiRole {
        name: "authenticated",
        revoke: "REVOKE ALL ON lock_claims_v1 FROM authenticated",
    },
];

/// Describes the access of these roles.
pub(crate) fn summary(roles: &[ApiRole]) -> String {
    format!(
        "the table `lock_claims_v1` is open to {}",
        names(roles, " and ")
    )
}

pub(crate) const IMPACT: &str = "clients of the database's HTTP API can read stored results, or delete them so that payments run again";

/// Names only the given roles, because the statement would fail for one that does not exist.
pub(crate) fn fix(roles: &[ApiRole]) -> String {
    format!(
        "as the table's owner, run `GRANT SELECT, INSERT, UPDATE, DELETE ON lock_claims_v1 TO` the service's own role, \
         and then `REVOKE ALL ON lock_claims_v1 FROM PUBLIC, {} CASCADE`; the service needs a role of its own \
         first, and inherited access must be revoked from the role that has it",
        names(roles, ", ")
    )
}

fn names(roles: &[ApiRole], separator: &str) -> String {
    let names: Vec<_> = roles.iter().map(|role| role.name).collect();
    names.join(separator)
}

/// Returns the roles that can read or change the table's rows.
pub(crate) async fn roles_with_access(
    session: &mut impl Session,
) -> Result<Vec<ApiRole>, DatabaseError> {
    roles_where(session, &HAS_ACCESS).await
}

/// Returns the roles for which `condition` returns a row. With row-level security, its policies decide, so there are none.
async fn roles_where(
    session: &mut impl Session,
    condition: &'static str,
) -> Result<Vec<ApiRole>, DatabaseError> {
    let mut roles = Vec::new();
    if session.dialect() != Dialect::Postgres {
        return Ok(roles);
    }
    for role in API_ROLES {
        let row = session.query(condition, &[role.name.as_bytes()]).await?;
        roles.extend(row.map(|_| role));
    }
    if !roles.is_empty() && session.query(HAS_ROW_SECURITY, &[]).await?.is_some() {
        roles.clear();
    }
    Ok(roles)
}

/// Revokes the roles' privileges, and fails if one keeps its access to the rows. If the check itself fails although the
/// database is up, it only logs that, because the table may be safe.
pub(super) async fn revoke_access(session: &mut impl Session) -> Result<(), DatabaseError> {
    match try_revoke_access(session).await {
        Ok(remaining) if remaining.is_empty() => Ok(()),
        Ok(remaining) => {
            let (summary, fix) = (summary(&remaining), fix(&remaining));
            let message =
                format!("{summary}, so {IMPACT}, and this user cannot revoke that; {fix}");
            Err(DatabaseError::new(Some("42501"), message))
        }
        Err(error) if Cause::of(&error) == Cause::Down => Err(error),
        Err(error) => {
            let error = tracing::field::display(error);
            log_or_print!(
                error,
                error,
                "cannot check or revoke the access of anon and authenticated to lock_claims_v1"
            );
            Ok(())
        }
    }
}

/// Returns the roles that keep their access to the rows.
async fn try_revoke_access(session: &mut impl Session) -> Result<Vec<ApiRole>, DatabaseError> {
    let before = roles_where(session, &HAS_PRIVILEGE).await?;
    if before.is_empty() {
        return Ok(before);
    }
    for &role in &before {
        match revoke(session, role).await {
            // For example, the role has granted its privileges to another.
            Err(error) if Cause::of(&error) != Cause::Down => session.rollback().await?,
            result => result?,
        }
    }

    // Check only after the last `REVOKE`, because one role can inherit from the other.
    let after = roles_where(session, &HAS_PRIVILEGE).await?;
    for role in before.iter().filter(|role| !after.contains(role)) {
        log!(
            info,
            role = role.name,
            "revoked the access of a role to lock_claims_v1"
        );
    }
    roles_with_access(session).await
}

/// Revokes a role's privileges, unless the user would lose its own, because it is that role or inherits from it. If the
/// user may not revoke them, PostgreSQL only warns.
async fn revoke(session: &mut impl Session, role: ApiRole) -> Result<(), DatabaseError> {
    session.begin(BEGIN_TABLE_CHANGE).await?;
    let before = session.query(&OWN_PRIVILEGES, &[]).await?;
    session.query(HIDE_WARNINGS, &[]).await?;
    session.query(role.revoke, &[]).await?;
    if session.query(&OWN_PRIVILEGES, &[]).await? == before {
        session.commit().await
    } else {
        session.rollback().await
    }
}
