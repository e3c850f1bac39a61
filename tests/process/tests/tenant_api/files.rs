//! What `apply`, `plan` and `verify` do with the files of tenants that the API manages.

use std::path::Path;

use super::*;

/// Creates a tenant, and returns its key.
async fn sign_up(saas: &Saas, tenant: &str) -> String {
    saas.call(&format!("PUT tenants/{tenant}"), on("pro")).await.has(201);
    let issued = saas.command(&format!("tenant key add {tenant} app --name ci")).await;
    issued.succeeded().stdout.trim().to_owned()
}

fn edit(file: &Path, change: impl FnOnce(String) -> String) {
    fs::write(file, change(fs::read_to_string(file).unwrap())).unwrap();
}

#[test]
fn written_file_fails_before_anything_is_published_and_an_outdated_export_does_not() {
    run_test(LIMIT, async {
        let saas = Saas::start([EU_CENTRAL, US_EAST]).await;
        let published = &saas.published;
        sign_up(&saas, "acme").await;
        let checkout = published.export(OTHER, "checkout").await;
        let file = checkout.join("tenants/acme.toml");
        fs::remove_dir_all(checkout.join(".graticule")).unwrap();
        edit(&file, |text| format!("\u{feff}{}", text.replace('\n', "\r\n")));
        saas.command("tenant key revoke acme app ci").await.succeeded();
        let check = async |command: &str| saas.command(&format!("{command} {}", checkout.display())).await;
        check("plan").await.succeeded();
        check("verify").await.succeeded();
        published.apply(OTHER, &checkout, &[]).await.succeeded();

        let changes = published.history(published.fleet.node(LEADER)).await.changes;
        edit(&checkout.join("tenants/filed.toml"), |text| text + "# another change\n");
        let edited = fs::read_to_string(&file).unwrap().replace("\"any\"", "\"country:DE\"");
        for text in [&edited, "version = 1\nid = 'acme'\nplan = 'pro'\nresidency.allow = ['country:DE']\n"] {
            fs::write(&file, text).unwrap();
            for refused in [check("plan").await, published.apply(OTHER, &checkout, &[]).await] {
                let said = refused.ended_with(2).stderr;
                assert!(said.contains("not in force") && said.contains("tenants/acme.toml"), "{said}");
            }
            let drift: Value =
                serde_json::from_str(&check("verify --json").await.ended_with(1).stdout).unwrap();
            assert_eq!(drift["not_in_force"], json!(["tenants/acme.toml"]));
        }
        assert_eq!(published.history(published.fleet.node(LEADER)).await.changes, changes);
    });
}

#[test]
fn restore_brings_back_only_tenants_that_are_missing_and_not_erased() {
    run_test(LIMIT, async {
        let saas = Saas::start([EU_CENTRAL, US_EAST]).await;
        let published = &saas.published;
        let [removed, erased, changed, succeeded] =
            join_all(["removed", "erased", "changed", "succeeded"].map(|id| sign_up(&saas, id)))
                .await
                .try_into()
                .unwrap();
        let backup = published.export(OTHER, "backup").await;
        for line in [
            "remove removed",
            "add removed --plan pro --allow any",
            "remove removed",
            "remove erased --erase",
            "key revoke changed app ci",
            "remove succeeded",
            "add succeeded --plan pro --allow any",
        ] {
            saas.command(&format!("tenant {line}")).await.succeeded();
        }
        fs::remove_file(backup.join("tenants/filed.toml")).unwrap();
        let refused = published.apply(OTHER, &backup, &["--overwrite"]).await.ended_with(2).stderr;
        assert!(
            refused.contains("--restore` brings back the missing ones (tenants/removed.toml)"),
            "{refused}"
        );
        published.apply(OTHER, &backup.join("tenants/erased.toml"), &["--restore"]).await.ended_with(2);

        let planned = saas.command(&format!("plan --restore {}", backup.display())).await.succeeded().stdout;
        assert_eq!(planned, "tenant removed: added\n1 document changes\n");
        assert_eq!(published.apply(OTHER, &backup, &["--restore"]).await.succeeded().stdout, planned);
        for (tenant, key, status) in [
            ("removed", removed, 200),
            ("erased", erased, 404),
            ("changed", changed, 401),
            ("succeeded", succeeded, 401),
        ] {
            saas.assert_everywhere(tenant, Some(&key), status).await;
        }
        saas.call("GET tenants/filed", NONE).await.has(200);
        let again = published.apply(OTHER, &backup, &["--restore"]).await.succeeded().stdout;
        assert!(again.starts_with("nothing changes"), "{again}");
        let shown = saas.command("tenant show removed").await.succeeded().stdout;
        assert!(!shown.contains("# life") || shown.contains("# life: first"), "{shown}");
        saas.command("tenant suspend removed").await.succeeded();
    });
}

#[test]
fn restored_tenant_keeps_a_suspension_from_after_the_export() {
    run_test(LIMIT, async {
        let saas = Saas::start([EU_CENTRAL, US_EAST]).await;
        let [key, revoked] =
            join_all(["acme", "beta"].map(|id| sign_up(&saas, id))).await.try_into().unwrap();
        let backup = saas.published.export(OTHER, "backup").await;
        for line in [
            "suspend acme",
            "remove acme",
            "suspend beta",
            "key revoke beta app ci",
            "remove beta",
            "add beta --plan pro --allow any",
            "remove beta",
        ] {
            saas.command(&format!("tenant {line}")).await.succeeded();
        }
        let said = saas.published.apply(OTHER, &backup, &["--restore"]).await.succeeded().stderr;
        assert!(said.contains("at their removal: tenants/acme.toml, tenants/beta.toml;"), "{said}");
        assert!(said.contains("may return: tenants/beta.toml;"), "{said}");
        saas.assert_everywhere("acme", Some(&key), 403).await;
        saas.command("tenant resume beta").await.succeeded();
        saas.assert_everywhere("beta", Some(&revoked), 401).await;
        saas.command("tenant resume acme").await.succeeded();
        saas.assert_everywhere("acme", Some(&key), 200).await;
    });
}

#[test]
fn shared_version_changes_with_a_plan_but_not_with_a_tenant() {
    run_test(LIMIT, async {
        let saas = Saas::start([EU_CENTRAL, US_EAST]).await;
        let shared_version =
            async || saas.call("GET tenant-documents", NONE).await.has(200)["shared_version"].clone();
        let before = shared_version().await;
        sign_up(&saas, "acme").await;
        assert_eq!(shared_version().await, before);
        let plan = saas.published.export(OTHER, "checkout").await.join("plans/pro.toml");
        edit(&plan, |text| format!("# Edited.\n{text}"));
        saas.published.apply(OTHER, &plan, &[]).await.succeeded();
        assert_ne!(shared_version().await, before);
    });
}
