//! The verdicts of a check, as text and as JSON.

use std::cmp::Reverse;
use std::fmt;

use graticule_cli_common::terminal::printable;
use graticule_controller_core::model::{Kind, Name};
use graticule_controller_core::{Objection, Preview, PreviewInput, Subject, is_loss};
use serde::Serialize;

#[derive(Debug, Serialize)]
pub(super) struct Report {
    ingresses: Vec<Checked>,
    routes: Vec<Checked>,
    /// What the verdicts assume, and what concerns no single resource.
    remarks: Vec<String>,
    /// Whether Services and Secrets that were not read are assumed to exist.
    assumes_references: bool,
    pub(super) errors: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Checked {
    kind: &'static str,
    namespace: String,
    name: String,
    class: Option<String>,
    verdict: Verdict,
    findings: Vec<Finding>,
}

#[derive(Debug, Serialize)]
struct Finding {
    verdict: Verdict,
    reason: &'static str,
    message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, derive_more::Display)]
#[serde(rename_all = "lowercase")]
pub(super) enum Verdict {
    #[display("same ")]
    Same,
    /// It is served, with differences.
    #[display("loses")]
    Loses,
    /// Some of its requests do not reach its backends.
    #[display("fails")]
    Fails,
}

impl Report {
    pub(super) fn of(
        input: PreviewInput,
        namespace: Option<&str>,
        mut remarks: Vec<String>,
        mut errors: Vec<String>,
    ) -> Self {
        let assumes_references = input.resources.is_partial;
        let preview = Preview::of(input);
        remarks.extend(preview.remarks);
        let (mut ingresses, mut routes) = (Vec::new(), Vec::new());
        for ((kind, name), subject) in preview.subjects {
            if namespace.is_none_or(|wanted| wanted == name.namespace) {
                let list = if kind == Kind::Ingress { &mut ingresses } else { &mut routes };
                list.push(Checked::new(kind, name, subject));
            }
        }
        if ingresses.is_empty() && routes.is_empty() && errors.is_empty() {
            errors.push("no Ingress or route was found".to_owned());
        }
        Self { ingresses, routes, remarks, assumes_references, errors }
    }

    pub(super) fn worst(&self) -> Verdict {
        self.ingresses
            .iter()
            .chain(&self.routes)
            .map(|checked| checked.verdict)
            .max()
            .unwrap_or(Verdict::Same)
    }
}

impl Checked {
    fn new(kind: Kind, Name { namespace, name }: Name, Subject { class, findings }: Subject) -> Self {
        let findings = findings.into_iter().map(|Objection { reason, message }| Finding {
            verdict: if is_loss(reason) { Verdict::Loses } else { Verdict::Fails },
            reason,
            message,
        });
        let mut findings: Vec<_> = findings.collect();
        findings.sort_by_key(|finding| Reverse(finding.verdict));
        let verdict = findings.first().map_or(Verdict::Same, |finding| finding.verdict);
        Self { kind: kind.name(), namespace, name, class, verdict, findings }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.ingresses.is_empty() && self.routes.is_empty() {
            return Ok(());
        }
        // Manifests must not control the terminal.
        for Checked { kind, namespace, name, verdict, findings, .. } in
            self.ingresses.iter().chain(&self.routes)
        {
            let suffix = if *kind == Kind::Ingress.name() { String::new() } else { format!(" ({kind})") };
            writeln!(f, "{verdict}  {}/{}{suffix}", printable(namespace), printable(name))?;
            for finding in findings {
                writeln!(f, "       {}", printable(&finding.message))?;
            }
        }
        writeln!(f)?;
        for (title, all) in [("Ingresses", &self.ingresses), ("Routes", &self.routes)] {
            if !all.is_empty() {
                let [same, loses, fails] = [Verdict::Same, Verdict::Loses, Verdict::Fails]
                    .map(|verdict| all.iter().filter(|checked| checked.verdict == verdict).count());
                writeln!(f, "{title}: {same} the same, {loses} with losses, {fails} with paths that fail.")?;
            }
        }
        if self.assumes_references {
            writeln!(f, "Services and Secrets that were not read are assumed to exist.")?;
        }
        self.remarks.iter().try_for_each(|remark| writeln!(f, "{}", printable(remark)))
    }
}
