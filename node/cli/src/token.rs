//! `graticule token`: generates a token for the admin API, and its entry in the configuration of nodes.

use aws_lc_rs::rand;
use graticule_node_base::text::Hex;
use graticule_node_policy::policy::{Digest, OwnerName, TenantId};

use super::{Failure, output};

/// Generate a token for the admin API.
#[derive(Debug, clap::Args)]
pub(super) struct TokenOptions {
    /// Name of the token's holder
    #[arg(long)]
    name: String,
    /// Role of the token
    #[arg(long, value_enum)]
    role: Role,
    /// Limit a token of the role `tenants` or `purger` to this tenant; can be repeated
    #[arg(long, value_name = "ID")]
    tenant: Vec<TenantId>,
    /// Let a token of the role `tenants` manage only the tenants of this owner
    #[arg(long, value_name = "NAME")]
    owner: Option<OwnerName>,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Role {
    /// Read
    Viewer,
    /// Read, drain and cordon nodes, and publish documents
    Operator,
    /// Use the tenant API, and nothing else
    Tenants,
    /// Purge the caches of the listed tenants, and nothing else
    Purger,
}

/// Writes the table for node.toml to standard output, and the token itself, which is stored nowhere, to
/// standard error.
pub(super) fn run(options: &TokenOptions) -> Result<(), Failure> {
    if !options.tenant.is_empty() && !matches!(options.role, Role::Tenants | Role::Purger) {
        return Err(Failure::Failed("--tenant needs `--role tenants` or `--role purger`".to_owned()));
    }
    if options.tenant.is_empty() && matches!(options.role, Role::Purger) {
        return Err(Failure::Failed("`--role purger` needs at least one --tenant".to_owned()));
    }
    if options.owner.is_some() && !matches!(options.role, Role::Tenants) {
        return Err(Failure::Failed("--owner needs `--role tenants`".to_owned()));
    }
    let Secret { text: token, sha256 } = Secret::generate::<TOKEN_BYTES>("graticule_")?;
    output::print_error(format_args!("the token, which is shown only once: {token}"));
    output::print_appendable(&options.entry(&sha256));
    Ok(())
}

impl TokenOptions {
    /// Returns the table for node.toml.
    fn entry(&self, sha256: &str) -> String {
        let role = match self.role {
            Role::Viewer => "viewer",
            Role::Operator => "operator",
            Role::Tenants => "tenants",
            Role::Purger => "purger",
        };
        let ids: Vec<_> = self.tenant.iter().map(TenantId::as_str).collect();
        let tenants = if ids.is_empty() { String::new() } else { format!("\ntenants = {ids:?}") };
        let owner = self.owner.as_ref().map_or_default(|owner| format!("\nowner = \"{owner}\""));
        format!(
            "[[admin.tokens]]\nname = {:?}\nrole = \"{role}\"\nsha256 = \"{sha256}\"{tenants}{owner}",
            self.name
        )
    }
}

/// A random secret, with its digest in hexadecimal digits.
pub(super) struct Secret {
    pub(super) text: String,
    pub(super) sha256: String,
}

impl Secret {
    /// Generates `BYTES` random bytes after a prefix, by which scanners for leaked secrets can recognise it.
    pub(super) fn generate<const BYTES: usize>(prefix: &str) -> Result<Self, Failure> {
        let mut bytes = [0; BYTES];
        rand::fill(&mut bytes).map_err(|_| Failure::Failed("cannot get random numbers".to_owned()))?;
        let text = format!("{prefix}{}", Hex(&bytes));
        Ok(Self { sha256: Digest::of(&text).to_string(), text })
    }
}

pub(super) const TOKEN_BYTES: usize = 32;

#[cfg(test)]
mod tests {
    use aws_lc_rs::digest::{SHA256, digest};
    use graticule_node_config::config::{AdminRole, NodeConfig};
    use graticule_node_reader::source::Source;

    use super::*;

    #[test]
    fn entry_configures_the_digest_of_the_token_with_its_name_and_role() {
        let node = "name = 'n'\ndata = 'd'\ndocuments = '.'\n[mesh]\nlisten = '127.0.0.1:7400'\ncertificate = 'c'\nkey = 'k'\nauthorities = 'a'\n";
        for (role, expected) in [(Role::Viewer, AdminRole::Viewer), (Role::Operator, AdminRole::Operator)] {
            let secret = Secret::generate::<TOKEN_BYTES>("graticule_").unwrap();
            let entry = TokenOptions { name: "olga".to_owned(), role, tenant: Vec::new(), owner: None }
                .entry(&secret.sha256);
            let (config, found) = NodeConfig::parse(&Source::new("node.toml", format!("{node}{entry}")), &[]);
            let token = config.unwrap_or_else(|| panic!("{found:?}")).admin.tokens.remove(0);
            assert_eq!((token.name.as_str(), token.role), ("olga", expected));
            assert_eq!(token.sha256, digest(&SHA256, secret.text.as_bytes()).as_ref());
        }
    }

    #[test]
    fn secrets_differ_and_have_two_digits_for_each_byte() {
        let [one, other] = [(); 2].map(|()| Secret::generate::<24>("gk_").unwrap().text);
        assert_ne!(one, other);
        assert_eq!(one.strip_prefix("gk_").unwrap().len(), 48);
    }
}
