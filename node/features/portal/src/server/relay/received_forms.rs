//! The forms that other nodes have sent lately, so that each is applied once however often it arrives.

use std::collections::BTreeMap;
use std::fmt;

use graticule_node_policy::policy::TenantId;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::Id;

/// The outcomes of forms. Those that are being applied have none yet.
pub(super) struct ReceivedForms<T>(Mutex<BTreeMap<(TenantId, Id), Outcome<T>>>);

type Outcome<T> = watch::Receiver<Option<T>>;

pub(super) enum Entry<T> {
    /// The caller applies the form, sends its outcome, and later has it forgotten.
    New(watch::Sender<Option<T>>),
    Known(Outcome<T>),
    Full,
}

impl<T> ReceivedForms<T> {
    pub(super) fn enter(&self, tenant: &TenantId, id: Id) -> Entry<T> {
        let mut forms = self.0.lock();
        let key = (tenant.clone(), id);
        if let Some(outcome) = forms.get(&key) {
            return Entry::Known(outcome.clone());
        }
        let of_tenant = forms.range((tenant.clone(), [u8::MIN; 16])..=(tenant.clone(), [u8::MAX; 16]));
        let running = of_tenant.clone().filter(|(_, outcome)| outcome.borrow().is_none()).count();
        if running >= RUNNING_PER_TENANT_MAX
            || of_tenant.count() >= FORMS_PER_TENANT_MAX
            || forms.len() >= FORMS_MAX
        {
            return Entry::Full;
        }
        let (sender, outcome) = watch::channel(None);
        forms.insert(key, outcome);
        Entry::New(sender)
    }

    pub(super) fn forget(&self, tenant: &TenantId, id: Id) {
        self.0.lock().remove(&(tenant.clone(), id));
    }
}

impl<T> Default for ReceivedForms<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

/// Omits the outcomes, which have new keys.
impl<T> fmt::Debug for ReceivedForms<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReceivedForms")
    }
}

const RUNNING_PER_TENANT_MAX: usize = 32;
const FORMS_PER_TENANT_MAX: usize = 512;
const FORMS_MAX: usize = 16_384;

#[cfg(test)]
mod tests {
    use super::*;

    fn enter(received: &ReceivedForms<u8>, tenant: &str, number: usize) -> Entry<u8> {
        received.enter(&tenant.parse().unwrap(), (number as u128).to_be_bytes())
    }

    #[test]
    fn repeated_form_gets_the_outcome_of_the_first() {
        let received = ReceivedForms::default();
        let Entry::New(sender) = enter(&received, "acme", 1) else { panic!("not new") };
        let Entry::Known(early) = enter(&received, "acme", 1) else { panic!("not known") };
        assert_eq!(*early.borrow(), None);
        sender.send_replace(Some(7));
        let Entry::Known(late) = enter(&received, "acme", 1) else { panic!("not known") };
        assert_eq!([*early.borrow(), *late.borrow()], [Some(7); 2]);
        assert!(matches!(enter(&received, "beta", 1), Entry::New(_)));
    }

    #[test]
    fn tenant_that_floods_is_refused_and_displaces_no_form() {
        let received = ReceivedForms::default();
        for number in 0..FORMS_PER_TENANT_MAX {
            let Entry::New(sender) = enter(&received, "acme", number) else { panic!("not new") };
            sender.send_replace(Some(0));
        }
        assert!(matches!(enter(&received, "acme", FORMS_PER_TENANT_MAX), Entry::Full));
        assert!(matches!(enter(&received, "acme", 0), Entry::Known(_)));
        for number in 0..RUNNING_PER_TENANT_MAX {
            assert!(matches!(enter(&received, "beta", number), Entry::New(_)));
        }
        assert!(matches!(enter(&received, "beta", RUNNING_PER_TENANT_MAX), Entry::Full));
        received.forget(&"acme".parse().unwrap(), [0; 16]);
        assert!(matches!(enter(&received, "acme", FORMS_PER_TENANT_MAX), Entry::New(_)));
    }
}
