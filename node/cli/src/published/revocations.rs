//! Keeps a change from undoing revocations and suspensions, and finds the revocations that it makes itself.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use graticule_node_api::history::NewRevision;
use graticule_node_consensus::history::{DocumentKind, DocumentPath};
use graticule_node_editing::{Object, consumers, from_toml, is_managed, is_suspended};
use graticule_node_policy::document::{ListedCredential, listed_credentials, revival, written_life};
use graticule_node_reader::source::Source;
use serde_json::Value;

use super::{Difference, PublishedDocuments, named_files};
use crate::Failure;
use crate::output::quote;
use crate::revoked_keys::{with_expiries, without_credentials};
use crate::same_tenant::{has_same_keys, life_of};

/// The new texts of a change, by path.
type NewTexts<'d> = BTreeMap<&'d DocumentPath, &'d str>;

impl PublishedDocuments {
    /// Takes revoked credentials out of new texts, gives keys their expiries back, and drops the differences of which
    /// nothing remains. Returns the texts that it has corrected.
    pub(crate) fn keep_revocations(
        &self,
        differences: &mut Vec<Difference>,
    ) -> BTreeMap<DocumentPath, String> {
        let new = new_texts(differences);
        let corrected: BTreeMap<_, _> = new
            .iter()
            .filter_map(|(&path, text)| Some((path.clone(), self.corrected(path, text, &new)?)))
            .collect();
        differences.retain_mut(|difference| {
            let Some(text) = corrected.get(&difference.path) else { return true };
            difference.text = Some(text.clone());
            self.differs(&difference.path, Some(text))
        });
        corrected
    }

    fn corrected(&self, path: &DocumentPath, text: &str, new: &NewTexts<'_>) -> Option<String> {
        let last = self.text(path).unwrap_or_default();
        if path.kind() == DocumentKind::File {
            let revoked = self.revoked_for_users_of(path, new);
            // A credential that the published file has belongs to another document that names the file.
            let present: BTreeSet<_> = ListedCredential::in_file(last).collect();
            return without_credentials(path, text, |listed| {
                revoked.contains(&listed.fingerprint()) && !present.contains(listed)
            });
        }
        let revoked: BTreeSet<_> = self.by_path.get(path)?.revoked_keys.iter().copied().collect();
        let without = without_credentials(path, text, |listed| revoked.contains(&listed.fingerprint()));
        let corrected = with_expiries(path, without.as_deref().unwrap_or(text), last).or(without)?;
        let is_as_published = has_same_keys(&corrected, last)
            && is_managed(text.as_bytes()) == is_managed(last.as_bytes())
            && written_life(text).is_none_or(|life| life == life_of(last));
        Some(if is_as_published { last.to_owned() } else { corrected })
    }

    /// Returns the fingerprints of the credentials that were revoked for the documents which name a file after a change.
    fn revoked_for_users_of(&self, file: &DocumentPath, new: &NewTexts<'_>) -> BTreeSet<u64> {
        let name = file.to_string();
        let mut revoked = BTreeSet::new();
        for (path, document) in self.by_path.iter().filter(|(_, document)| !document.revoked_keys.is_empty())
        {
            let text = new.get(path).copied().or(document.text.as_deref()).unwrap_or_default();
            if text.contains(&name) && named_files(path, text).contains(&name) {
                revoked.extend(document.revoked_keys.iter().copied());
            }
        }
        revoked
    }

    /// Returns the published texts without the keys and users that `differences` remove. They permit nothing new, so they
    /// can apply at once, and a rollout that fails afterwards returns to them.
    pub(crate) fn revocations_in(&self, differences: &[Difference]) -> Vec<Difference> {
        let new = new_texts(differences);
        let mut by_path = BTreeMap::new();
        for (&path, &text) in &new {
            let credentials = if path.kind() == DocumentKind::File {
                ListedCredential::in_file(text).collect()
            } else {
                self.credentials_of(&Source::new(path.as_str(), text), &new)
            };
            by_path.insert(path, credentials);
        }
        // A credential that only moves to another document or file must not be revoked on its way.
        let remaining: BTreeSet<_> = by_path.values().flatten().collect();
        // Only a staged change can replace a halted one.
        let settled = by_path.iter().filter(|(path, _)| self.is_settled(path));
        let revoking = settled.filter_map(|(&path, own)| {
            // A new password needs stages, and its user would be locked out until they have ended.
            let is_removed =
                |listed: &ListedCredential| !remaining.contains(listed) && !listed.has_user_in(own);
            let text = without_credentials(path, self.text(path)?, is_removed)?;
            Some(Difference { path: path.clone(), text: Some(text) })
        });
        revoking.collect()
    }

    /// Fails if a change brings back a revoked authority or name without `readmit`. Taking that out of the text
    /// would lock out the clients of a rotation that is reverted. The leader refuses it too, but only after the earlier
    /// parts of the change are published.
    pub(crate) fn check_revives_nothing(&self, differences: &[Difference]) -> Result<(), Failure> {
        let new = new_texts(differences);
        let files: Vec<_> = new.keys().filter(|path| path.kind() == DocumentKind::File).collect();
        let mut objections = Vec::new();
        for (path, document) in self.by_path.iter().filter(|(_, document)| !document.revoked_keys.is_empty())
        {
            let last = document.text.as_deref().unwrap_or_default();
            let names_new_file = || files.iter().any(|file| last.contains(file.as_str()));
            let Some(text) = new.get(path).copied().or_else(|| names_new_file().then_some(last)) else {
                continue;
            };
            let source = Source::new(path.as_str(), text);
            let before = self.credentials_of(&Source::new(path.as_str(), last), &NewTexts::new());
            let after = self.credentials_of(&source, &new);
            let revoked: BTreeSet<_> = document.revoked_keys.iter().copied().collect();
            let objection = revival(&source, &before, &after, &revoked, document.latest);
            objections.extend(objection.map(|objection| format!("{path}: {objection}")));
        }
        if objections.is_empty() {
            return Ok(());
        }
        Err(Failure::Failed(format!("{}; nothing was published", objections.join("\n"))))
    }

    /// Returns the credentials of a tenant or plan, with the `new` texts of its files, or else the published ones.
    fn credentials_of(&self, source: &Source, new: &NewTexts<'_>) -> BTreeSet<ListedCredential> {
        listed_credentials(source, |file| {
            let path: DocumentPath = file.parse().ok()?;
            new.get(&path).copied().or_else(|| self.text(&path)).map(str::as_bytes)
        })
    }

    /// Fails if an `outdated` text also lacks a key or user. That may succeed the revoked one, and would be lost for good.
    pub(crate) fn check_revokes_nothing(
        &self,
        differences: &[Difference],
        outdated: &BTreeMap<DocumentPath, String>,
    ) -> Result<(), Failure> {
        let revoking = self.revocations_in(differences);
        let Some(Difference { path, .. }) = revoking.iter().find(|new| outdated.contains_key(&new.path))
        else {
            return Ok(());
        };
        Err(Failure::Failed(format!(
            "{path} seems outdated: it would undo a revocation, and lacks a key or password that the fleet has; nothing was \
             published: copy them from `graticule history export`, or revoke the missing one with --overwrite"
        )))
    }

    /// Fails if a new text would end a suspension that its writer may not know of. `may_replace` says whether the writer
    /// means to replace a published text, which is not enough if the tenant API has written that.
    pub(crate) fn check_resumes_nothing(
        &self,
        differences: &[Difference],
        file_of: impl Fn(&DocumentPath) -> PathBuf,
        may_replace: impl Fn(&DocumentPath, &str) -> bool,
    ) -> Result<(), Failure> {
        for (path, text) in new_texts(differences) {
            if path.kind() == DocumentKind::File || has_suspension(text) {
                continue;
            }
            let partial = self.partial(path).iter().filter_map(|version| version.text.as_deref());
            let restored = || self.previous(path).filter(|last| written_life(text) == Some(life_of(last)));
            for last in partial.chain(self.text(path).or_else(restored)).filter(|last| has_suspension(last)) {
                let command = match path.tenant_id() {
                    Some(id) if is_managed(last.as_bytes()) => format!("graticule tenant resume {id}"),
                    _ if may_replace(path, last) => continue,
                    _ => format!("graticule apply {} --overwrite", quote(&file_of(path))),
                };
                return Err(Failure::Failed(format!(
                    "{path} is suspended, and your file may be older than that; nothing was published: add \
                     `suspended = true` to the file, or end the suspension with `{command}`"
                )));
            }
        }
        Ok(())
    }

    /// Fails if a new text lacks a restriction that shuts somebody out, unless the writer means to replace the published text.
    pub(crate) fn check_reopens_nothing(
        &self,
        differences: &[Difference],
        file_of: impl Fn(&DocumentPath) -> PathBuf,
        may_replace: impl Fn(&DocumentPath, &str) -> bool,
    ) -> Result<(), Failure> {
        for (path, text) in
            new_texts(differences).into_iter().filter(|(path, _)| path.kind() != DocumentKind::File)
        {
            if let Some(last) = self.text(path).filter(|last| !may_replace(path, last))
                && let (Ok(old), Ok(new)) = (from_toml(last), from_toml(text))
                && let Some(effect) = self.reopening(&old, &new)
            {
                return Err(Failure::Failed(format!(
                    "your {path} may be outdated, because it would {effect}; nothing was published: compare it with \
                     `graticule history export`, or confirm the change with `graticule apply {} --overwrite`",
                    quote(&file_of(path))
                )));
            }
        }
        Ok(())
    }

    /// Says whom the document `new` lets back in.
    fn reopening(&self, old: &Object, new: &Object) -> Option<String> {
        let [revoked, still_revoked] = [old, new]
            .map(|fleet| fleet.get("revoked").and_then(Value::as_array).map_or(&[][..], Vec::as_slice));
        if let Some(node) = revoked.iter().find(|node| !still_revoked.contains(node)) {
            return Some(format!("admit the revoked node {node} again"));
        }
        let epoch = |tenant: &Object| tenant.get("portal_epoch").and_then(Value::as_u64).unwrap_or(0);
        if epoch(new) < epoch(old) {
            return Some("lower `portal_epoch`, and so bring back ended sessions".to_owned());
        }
        let kept: BTreeSet<_> = consumers(new).map(|(name, _)| name).collect();
        let removed: BTreeSet<_> =
            consumers(old).map(|(name, _)| name).filter(|name| !kept.contains(name)).collect();
        if removed.is_empty() {
            return None;
        }
        let plan = self.plan_of(new)?;
        let (name, _) = consumers(&plan).find(|(name, _)| removed.contains(name))?;
        Some(format!("replace the tenant's own consumer `{name}` with that of its plan"))
    }

    fn plan_of(&self, tenant: &Object) -> Option<Object> {
        let path = format!("plans/{}.toml", tenant.get("plan")?.as_str()?).parse().ok()?;
        from_toml(self.text(&path)?).ok()
    }

    /// Takes revisions for published, so that the next ones follow them. The leader refuses those if another writer has
    /// come between.
    pub(crate) fn assume_published(&mut self, revisions: &[NewRevision]) {
        for NewRevision { document, fallback } in revisions {
            let path = document.path.parse::<DocumentPath>().ok();
            let Some(known) = path.and_then(|path| self.by_path.get_mut(&path)) else { continue };
            known.latest = fallback.version;
            known.text.clone_from(&document.text);
        }
    }
}

fn new_texts(differences: &[Difference]) -> NewTexts<'_> {
    differences.iter().filter_map(|new| Some((&new.path, new.text.as_deref()?))).collect()
}

pub(super) fn has_suspension(text: &str) -> bool {
    from_toml(text).is_ok_and(|document| is_suspended(&document))
}

#[cfg(test)]
mod tests {
    use graticule_node_policy::document::with_life;
    use graticule_node_policy::policy::Life;
    use graticule_node_reader::source::MANAGED_MARK;

    use super::*;
    use crate::published::testing::{ACME, Directory, document, text};

    const LEAKED: &str = "abababababababababababababababababababababababababababababababab";
    const GOOD: &str = "cdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcd";
    const ANN: &str = "ann:$apr1$saltsalt$LrttParrLPdxvgutaSXWJ0";
    const ANN_CHANGED: &str = "ann:{SHA}EfatjsUqKYSrqv18O1FlA3hcIHI=";
    const BOB: &str = "bob:$apr1$saltsalt$LrttParrLPdxvgutaSXWJ0";

    fn staff(users: &[&str]) -> String {
        format!("access = 'consumers'\nconsumers.staff.users = {users:?}\n{}", text("acme"))
    }

    /// Returns why acme cannot get this text, if that would end a suspension.
    fn refusal(published: &PublishedDocuments, text: &str, overwrites: bool) -> Option<String> {
        let file_of = |path: &DocumentPath| PathBuf::from("old copy").join(path.as_str());
        match published.check_resumes_nothing(&[difference(ACME, text)], file_of, |_, _| overwrites) {
            Err(Failure::Failed(message)) => Some(message),
            _ => None,
        }
    }

    fn acme(keys: &[&str], more: &str) -> String {
        format!("access = 'consumers'\nconsumers.app.keys = {keys:?}\n{more}\n{}", text("acme"))
    }

    fn difference(path: &str, text: &str) -> Difference {
        Difference { path: path.parse().unwrap(), text: Some(text.to_owned()) }
    }

    /// Returns a fleet with this text at `path`, for which the key [`LEAKED`] and the password [`ANN`] were revoked.
    fn after_revocation(path: &str, text: &str) -> PublishedDocuments {
        let mut published = Directory::new().found();
        published.set(path, Some(text));
        let document = published.by_path.get_mut(&path.parse::<DocumentPath>().unwrap()).unwrap();
        document.revoked_keys =
            [LEAKED, ANN].map(|entry| ListedCredential::parse(entry).unwrap().fingerprint()).to_vec();
        published
    }

    #[test]
    fn stale_text_is_published_without_the_revoked_key_or_not_at_all() {
        let published = after_revocation(ACME, &acme(&[GOOD], ""));
        let mut stale = vec![difference(ACME, &acme(&[LEAKED, GOOD], ""))];
        assert_eq!((published.keep_revocations(&mut stale).len(), stale.len()), (1, 0));

        let mut edited = vec![difference(ACME, &acme(&[LEAKED, GOOD], "compression = true"))];
        published.keep_revocations(&mut edited);
        let text = edited[0].text.as_deref().unwrap();
        assert!(text.contains(GOOD) && text.contains("compression") && !text.contains(LEAKED), "{text}");
        assert!(published.load_with(&edited).is_ok());
    }

    #[test]
    fn text_from_before_a_rotation_does_not_revoke_the_new_key() {
        let published = after_revocation(ACME, &acme(&[GOOD], ""));
        for (keys, is_accepted) in [(&[LEAKED][..], false), (&[LEAKED, GOOD][..], true), (&[][..], true)] {
            let mut differences = vec![difference(ACME, &acme(keys, "compression = true"))];
            let outdated = published.keep_revocations(&mut differences);
            assert_eq!(
                published.check_revokes_nothing(&differences, &outdated).is_ok(),
                is_accepted,
                "{keys:?}"
            );
        }
    }

    #[test]
    fn stale_file_of_keys_keeps_its_other_lines() {
        let mut published = after_revocation(ACME, &acme(&["file:keys.txt"], ""));
        published.set("keys.txt", Some(""));
        let mut stale = vec![difference("keys.txt", &format!("# app\n{LEAKED}  -\n{GOOD}\n"))];
        published.keep_revocations(&mut stale);
        assert_eq!(stale[0].text, Some(format!("# app\n{GOOD}\n")));
    }

    #[test]
    fn stale_file_of_cas_is_refused_whole_until_its_consumer_readmits_it() {
        let pem = |der: &str| format!("-----BEGIN CERTIFICATE-----\n{der}\n-----END CERTIFICATE-----\n");
        let trusting = acme(&[], "consumers.partner.ca = 'ca.pem'");
        let mut published = Directory::new().found();
        published.set(ACME, Some(&trusting));
        published.set("ca.pem", Some(&pem("b2xk")));
        let old = published.credentials_of(&Source::new(ACME, trusting.as_str()), &NewTexts::new());
        published.set("ca.pem", Some(&pem("bmV3")));
        let document = published.by_path.get_mut(&ACME.parse::<DocumentPath>().unwrap()).unwrap();
        document.revoked_keys = old.iter().map(ListedCredential::fingerprint).collect();
        let line = format!("readmit = {}", document.latest);

        let mut stale = vec![difference("ca.pem", &pem("b2xk"))];
        assert!(published.keep_revocations(&mut stale).is_empty());
        let Err(Failure::Failed(message)) = published.check_revives_nothing(&stale) else { panic!() };
        assert!(message.contains(&line) && message.contains("`partner`"), "{message}");
        stale.push(difference(ACME, &format!("consumers.partner.{line}\n{trusting}")));
        assert!(published.check_revives_nothing(&stale).is_ok());
    }

    #[test]
    fn stale_plan_stays_a_plan() {
        let published = after_revocation("plans/pro.toml", "version = 3\nconsumers.all.keys = []");
        let stale = format!("consumers.all.keys = ['{LEAKED}', '{GOOD}']");
        let corrected = published.keep_revocations(&mut vec![difference("plans/pro.toml", &stale)]);
        let expected = format!("version = 1\n\n[consumers.all]\nkeys = [\"{GOOD}\"]\n");
        assert_eq!(corrected.into_values().collect::<Vec<_>>(), [expected]);
    }

    #[test]
    fn expiry_can_be_postponed_but_not_removed() {
        let expiring = |time: &str| {
            acme(&[GOOD], "")
                .replace(&format!("\"{GOOD}\""), &format!("{{ digest = '{GOOD}', expires = '{time}' }}"))
        };
        let published = after_revocation(ACME, &expiring("2020-01-01"));
        for (new, is_published) in [(acme(&[GOOD], ""), false), (expiring("2999-01-01"), true)] {
            let mut differences = vec![difference(ACME, &new)];
            published.keep_revocations(&mut differences);
            assert_eq!(!differences.is_empty(), is_published, "{new}");
        }
    }

    #[test]
    fn revocation_goes_ahead_of_the_rest_of_its_change_unless_the_key_only_moves() {
        let mut published = Directory::new().found();
        published.set(ACME, Some(&acme(&[LEAKED, GOOD], "")));
        let moved =
            [difference(ACME, &acme(&["file:keys.txt"], "compression = true")), difference("keys.txt", GOOD)];
        let [first] = &published.revocations_in(&moved)[..] else { panic!() };
        let text = first.text.as_deref().unwrap();
        assert!(text.contains(GOOD) && !text.contains(LEAKED) && !text.contains("compression"), "{text}");
        assert!(published.revocations_in(&[Difference { text: None, ..difference(ACME, "") }]).is_empty());
    }

    #[test]
    fn stale_text_or_file_brings_back_no_user() {
        let published = after_revocation(ACME, &staff(&[BOB]));
        let mut stale = vec![difference(ACME, &staff(&[ANN, BOB]))];
        assert_eq!((published.keep_revocations(&mut stale).len(), stale.len()), (1, 0));

        let mut published = after_revocation(ACME, &staff(&["file:users.txt"]));
        published.set("users.txt", Some(""));
        let mut stale = vec![difference("users.txt", &format!("# staff\n{ANN}\n{BOB}\n"))];
        published.keep_revocations(&mut stale);
        assert_eq!(stale[0].text, Some(format!("# staff\n{BOB}\n")));
    }

    #[test]
    fn text_with_an_earlier_password_does_not_revoke_the_present_one() {
        let published = after_revocation(ACME, &staff(&[ANN_CHANGED]));
        let mut stale = vec![difference(ACME, &staff(&[ANN]))];
        let outdated = published.keep_revocations(&mut stale);
        assert!(published.check_revokes_nothing(&stale, &outdated).is_err());
    }

    #[test]
    fn removal_of_a_user_goes_ahead_of_its_change_but_a_new_password_locks_nobody_out() {
        let mut published = Directory::new().found();
        published.set(ACME, Some(&staff(&[ANN, BOB])));
        let first = published.revocations_in(&[difference(ACME, &staff(&[ANN_CHANGED]))]);
        assert!(has_same_keys(first[0].text.as_deref().unwrap(), &staff(&[ANN])));

        let first = published.revocations_in(&[difference(ACME, &text("acme"))]);
        assert!(has_same_keys(first[0].text.as_deref().unwrap(), &staff(&[])));
        assert!(published.load_with(&first).is_ok());
    }

    #[test]
    fn older_text_lets_no_node_session_or_client_back_in_unless_the_writer_means_it() {
        let mut published = Directory::new().found();
        published.set("plans/pro.toml", Some("consumers.app.ca = 'ca.pem'"));
        for (path, last, older, expected) in [
            ("fleet.toml", "revoked = ['a', 'b']", "revoked = ['a']", "revoked node \"b\""),
            (ACME, "portal_epoch = 1", "", "ended sessions"),
            (ACME, "plan = 'pro'\nconsumers.app.subjects = ['a']", "plan = 'pro'", "own consumer `app`"),
        ] {
            let mut check = |last, new, overwrites| {
                published.set(path, Some(last));
                published.check_reopens_nothing(
                    &[difference(path, new)],
                    |_| PathBuf::new(),
                    |_, _| overwrites,
                )
            };
            assert!(
                matches!(check(last, older, false), Err(Failure::Failed(error)) if error.contains(expected))
            );
            assert!(check(last, older, true).is_ok() && check(older, last, false).is_ok(), "{last}");
        }
    }

    #[test]
    fn suspension_from_a_file_ends_only_if_the_writer_means_to_replace_it() {
        let suspended = format!("suspended = true\n{}", text("acme"));
        let mut published = Directory::new().found();
        published.set(ACME, Some(&suspended));
        let message = refusal(&published, &text("acme"), false).unwrap();
        assert!(message.contains("`graticule apply 'old copy/tenants/acme.toml' --overwrite`"), "{message}");
        assert_eq!(refusal(&published, &text("acme"), true), None);
        assert_eq!(refusal(&published, &format!("compression = true\n{suspended}"), false), None);
    }

    #[test]
    fn suspension_by_the_tenant_api_ends_by_no_file_and_spares_a_later_tenant() {
        let suspended = format!("{MANAGED_MARK}\nsuspended = true\n{}", text("acme"));
        let mut published = Directory::new().found();
        published.set(ACME, Some(&suspended));
        let message = refusal(&published, &text("acme"), true).unwrap();
        assert!(message.contains("`graticule tenant resume acme`"), "{message}");

        published.by_path.extend([document(ACME, None, Some(&suspended))]);
        assert!(refusal(&published, &with_life(&text("acme"), &Life::UNNAMED), true).is_some());
        assert_eq!(refusal(&published, &text("acme"), false), None);
    }
}
