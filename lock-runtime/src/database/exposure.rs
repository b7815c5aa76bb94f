//! Keeps `lock_claims_v1` out of the HTTP API that Supabase and `PostgREST` generate for a schema.
//!
//! That API runs its requests as the roles `anon` and `authenticated`, to which Supabase grants every new table. Its
//! clients could then read all stored results, or delete them so that payments run again.

use super::failure::Cause;
use super::statements::{BEGIN_TABLE_CHANGE, HAS_ACCESS, HAS_ROW_SECURITY, OWN_PRIVILEGES};
use super::{DatabaseError, Dialect, Session};
use crate::telemetry::{log, log_or_print};

pub(crate) const FIX: &str = "as the table's owner, grant the service's own role SELECT, INSERT, UPDATE and DELETE on it, \
    and then run `REVOKE ALL ON lock_claims_v1 FROM PUBLIC, anon, authenticated`, or enable row-level security";

#[derive(Clone, Copy)]
pub(crate) struct ApiRole {
    pub(crate) name: &'static str,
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

/// Returns the roles that can use the table. With row-level security, its policies decide, so there are none.
pub(crate) async fn roles_with_access(
    session: &mut impl Session,
) -> Result<Vec<ApiRole>, DatabaseError> {
    let mut roles = Vec::new();
    if session.dialect() != Dialect::Postgres {
        return Ok(roles);
    }
    for role in API_ROLES {
        if has_access(session, role).await? {
            roles.push(role);
        }
    }
    if !roles.is_empty() && session.query(HAS_ROW_SECURITY, &[]).await?.is_some() {
        roles.clear();
    }
    Ok(roles)
}

async fn has_access(session: &mut impl Session, role: ApiRole) -> Result<bool, DatabaseError> {
    let row = session.query(&HAS_ACCESS, &[role.name.as_bytes()]).await?;
    Ok(row.is_some())
}

/// Revokes the roles' privileges, and logs an error for each that keeps its access. It fails only if the database is
/// down, because the table can still be used.
pub(super) async fn revoke_access(session: &mut impl Session) -> Result<(), DatabaseError> {
    match try_revoke_access(session).await {
        Err(error) if Cause::of(&error) != Cause::Down => {
            let error = tracing::field::display(error);
            log_or_print!(
                error,
                error,
                "cannot check or revoke the access of anon and authenticated to lock_claims_v1"
            );
            Ok(())
        }
        result => result,
    }
}

async fn try_revoke_access(session: &mut impl Session) -> Result<(), DatabaseError> {
    for role in roles_with_access(session).await? {
        match revoke(session, role).await {
            // For example, the role has granted its privileges to another. The error below names the remedy.
            Err(error) if Cause::of(&error) != Cause::Down => session.rollback().await?,
            result => result?,
        }
        if has_access(session, role).await? {
            let (role, fix) = (role.name, FIX);
            log_or_print!(
                error,
                role,
                fix,
                "a role of the database's HTTP API can read or delete the records in lock_claims_v1"
            );
        } else {
            log!(
                info,
                role = role.name,
                "revoked the access of a role to lock_claims_v1"
            );
        }
    }
    Ok(())
}

/// Revokes a role's privileges, unless the user would lose its own, because it is that role or inherits from it. If the
/// user may not revoke them, PostgreSQL only warns.
async fn revoke(session: &mut impl Session, role: ApiRole) -> Result<(), DatabaseError> {
    session.begin(BEGIN_TABLE_CHANGE).await?;
    let before = session.query(&OWN_PRIVILEGES, &[]).await?;
    session.query(role.revoke, &[]).await?;
    if session.query(&OWN_PRIVILEGES, &[]).await? == before {
        session.commit().await
    } else {
        session.rollback().await
    }
}
