//! `graticule tenant top-up`: adds an amount to a quota, or takes it back.

use clap::Subcommand;
use graticule_node_api::tenants::{Removal, Rollout, TenantCall, TenantRoute, TopUpResource};
use graticule_node_policy::policy::TenantId;
use serde_json::{Value, json};

use super::change::{ChangeOptions, Changed};
use super::settings::check_number;
use crate::Failure;

#[derive(Debug, Subcommand)]
pub(crate) enum TopUpCommand {
    /// Add an amount to a quota until its period ends; repeating the command adds nothing
    Add {
        /// The tenant
        id: TenantId,
        /// The id of the top-up, such as that of the payment
        top_up: String,
        /// The quota
        #[arg(long, value_name = "NAME")]
        budget: String,
        /// The amount in the unit of the quota, such as 5000 or 25.50
        #[arg(long)]
        amount: String,
        /// Add it only to the count of this consumer
        #[arg(long, value_name = "NAME")]
        consumer: Option<String>,
        #[command(flatten)]
        change: ChangeOptions,
    },
    /// Take a top-up back
    Remove {
        /// The tenant
        id: TenantId,
        /// The id of the top-up
        top_up: String,
        #[command(flatten)]
        change: ChangeOptions,
    },
}

pub(super) fn run(command: &TopUpCommand) -> Result<(), Failure> {
    match command {
        TopUpCommand::Add { id, top_up, budget, amount, consumer, change } => {
            check_number(amount)?;
            let amount = amount.parse::<i64>().map_or_else(|_| Value::from(amount.as_str()), Value::from);
            let body = json!({ "budget": budget, "amount": amount, "consumer": consumer });
            let call = TenantCall::<TopUpResource>::new(TenantRoute::PutTopUp, &[id.as_str(), top_up]);
            change.send(id, call.with_body(&body))
        }
        TopUpCommand::Remove { id, top_up, change } => {
            let removal = change
                .request(TenantCall::<Removal>::new(TenantRoute::DeleteTopUp, &[id.as_str(), top_up]))?;
            if removal.existed {
                return change.report(id, &removal);
            }
            Err(Failure::Failed(format!(
                "`{id}` has no top-up `{top_up}`; `graticule tenant show {id}` lists them"
            )))
        }
    }
}

impl Changed for TopUpResource {
    fn rollout(&self) -> Option<&Rollout> {
        self.rollout.as_ref()
    }
}
