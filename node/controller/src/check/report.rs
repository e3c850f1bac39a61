//! Translates the Ingresses as if they had the controller's class, and says what becomes of each.

use std::collections::BTreeMap;
use std::fmt;

use graticule_controller_core::model::{Kind, Name};
use graticule_controller_core::{CONTESTED, Objection, Resources, Settings, class_of, is_loss, translate};
use k8s_openapi::api::networking::v1::{IngressClass, IngressClassSpec};
use serde::Serialize;

use super::inventory::Inventory;

#[derive(Debug, Serialize)]
pub(super) struct Report {
    ingresses: Vec<Checked>,
    /// Whether Services and Secrets that were not read are assumed to exist.
    assumes_references: bool,
    pub(super) errors: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Checked {
    namespace: String,
    name: String,
    class: Option<String>,
    verdict: Verdict,
    findings: Vec<Finding>,
}

/// An Event that the controller would report.
#[derive(Debug, Serialize)]
struct Finding {
    verdict: Verdict,
    reason: &'static str,
    message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Verdict {
    Same,
    /// It is served, with differences.
    Loses,
    /// Some of its requests do not reach its backends.
    Fails,
}

impl Report {
    /// `classes` is empty for all.
    pub(super) fn of(
        inventory: Inventory,
        settings: &Settings,
        namespace: Option<&str>,
        classes: &[String],
    ) -> Self {
        let Inventory { mut resources, mut errors, .. } = inventory;
        let is_wanted = |class: &str| classes.is_empty() || classes.iter().any(|wanted| wanted == class);
        resources.ingresses.retain(|_, ingress| class_of(ingress).is_none_or(is_wanted));
        let mut by_name: BTreeMap<_, _> = resources
            .ingresses
            .iter()
            .filter(|(name, _)| namespace.is_none_or(|wanted| wanted == name.namespace))
            .map(|(name, ingress)| (name.clone(), Checked::new(name.clone(), class_of(ingress))))
            .collect();
        adopt_all(&mut resources, settings);
        for ((kind, name), report) in translate(&resources, settings).reports {
            if kind == Kind::Ingress
                && let Some(checked) = by_name.get_mut(&name)
            {
                report.notes().filter(|note| note.reason != CONTESTED).for_each(|note| checked.add(note));
            }
        }
        if by_name.is_empty() && errors.is_empty() {
            errors.push("no Ingress was found".to_owned());
        }
        Self { ingresses: by_name.into_values().collect(), assumes_references: resources.is_partial, errors }
    }

    pub(super) fn worst(&self) -> Verdict {
        self.ingresses.iter().map(|checked| checked.verdict).max().unwrap_or(Verdict::Same)
    }
}

impl Checked {
    fn new(Name { namespace, name }: Name, class: Option<&str>) -> Self {
        Self {
            namespace,
            name,
            class: class.map(str::to_owned),
            verdict: Verdict::Same,
            findings: Vec::new(),
        }
    }

    fn add(&mut self, note: &Objection) {
        let verdict = if is_loss(note.reason) { Verdict::Loses } else { Verdict::Fails };
        self.verdict = self.verdict.max(verdict);
        let at = self.findings.partition_point(|earlier| earlier.verdict >= verdict);
        self.findings.insert(at, Finding { verdict, reason: note.reason, message: note.message.clone() });
    }
}

/// Moves every Ingress to a class of the controller, and leaves out the TLS Secrets that are assumed to be usable.
fn adopt_all(resources: &mut Resources, settings: &Settings) {
    let spec = IngressClassSpec { controller: Some(settings.controller_name.clone()), parameters: None };
    resources
        .ingress_classes
        .insert(Name::new("", CLASS), IngressClass { spec: Some(spec), ..IngressClass::default() });
    for (name, ingress) in &mut resources.ingresses {
        resources.namespaces.entry(Name::new("", &name.namespace)).or_default();
        let spec = ingress.spec.get_or_insert_default();
        spec.ingress_class_name = Some(CLASS.to_owned());
        for tls in spec.tls.iter_mut().flatten() {
            tls.secret_name.take_if(|secret| {
                resources.is_partial && !resources.secrets.contains_key(&Name::new(&name.namespace, secret))
            });
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Manifests must not control the terminal.
        let shown = |text: &str| text.replace(char::is_control, " ");
        for Checked { namespace, name, verdict, findings, .. } in &self.ingresses {
            writeln!(f, "{verdict}  {}/{}", shown(namespace), shown(name))?;
            for finding in findings {
                writeln!(f, "       {}", shown(&finding.message))?;
            }
        }
        if self.ingresses.is_empty() {
            return Ok(());
        }
        let [same, loses, fails] = [Verdict::Same, Verdict::Loses, Verdict::Fails]
            .map(|verdict| self.ingresses.iter().filter(|checked| checked.verdict == verdict).count());
        writeln!(f, "\nIngresses: {same} the same, {loses} with losses, {fails} with paths that fail.")?;
        if self.assumes_references {
            writeln!(f, "Services and Secrets that were not read are assumed to exist.")?;
        }
        Ok(())
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Same => "same ",
            Self::Loses => "loses",
            Self::Fails => "fails",
        })
    }
}

const CLASS: &str = "graticule";
