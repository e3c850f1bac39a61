//! Cordons and dials, which are ordered through the admin API as by an operator.

use std::io;

use graticule_node_api::client::{self, Call};
use graticule_node_api::{DialQuery, DrainQuery, Drained};

use super::ActiveFault;
use super::layers::Uncovered;

impl ActiveFault {
    pub(super) async fn cordon(&self, nodes: &[String]) -> io::Result<()> {
        for node in nodes {
            self.replaced.cordons.cover(node, self.number, ());
            self.order(&client::cordon(&query_for(node)?)).await?;
        }
        Ok(())
    }

    /// Uncordons the nodes that no other fault cordons.
    pub(super) async fn uncordon(&self, nodes: &[String]) -> io::Result<()> {
        for node in nodes {
            if self.replaced.cordons.uncover(node, self.number) == Uncovered::Bottom {
                self.order(&client::uncordon(&query_for(node)?)).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn turn_dial(&self, region: &str, tenant: Option<&str>, percent: u8) -> io::Result<()> {
        self.replaced.dials.cover(&(region.to_owned(), tenant.map(str::to_owned)), self.number, percent);
        self.dial(region, tenant, percent).await
    }

    pub(super) async fn restore_dial(&self, region: &str, tenant: Option<&str>) -> io::Result<()> {
        match self.replaced.dials.uncover(&(region.to_owned(), tenant.map(str::to_owned)), self.number) {
            Uncovered::Nothing => Ok(()),
            Uncovered::Older(percent) => self.dial(region, tenant, percent).await,
            Uncovered::Bottom => self.dial(region, tenant, 0).await,
        }
    }

    async fn dial(&self, region: &str, tenant: Option<&str>, percent: u8) -> io::Result<()> {
        let region = region.parse().map_err(io::Error::other)?;
        let query = DialQuery { region, tenant: tenant.map(str::to_owned), percent, over_s: 0 };
        self.order(&client::dial(&query)).await
    }

    /// Calls the first node that runs. Those that it cannot reach get the order later.
    async fn order(&self, call: &Call<Vec<Drained>>) -> io::Result<()> {
        let context = &self.context;
        let node = context.scenario.fleet.node_names().find(|node| context.truth.borrow().can_respond(node));
        let node = node.ok_or_else(|| io::Error::other("no node runs"))?;
        context.driver.change_cordons(&node, call).await
    }
}

fn query_for(node: &str) -> io::Result<DrainQuery> {
    Ok(DrainQuery { node: Some(node.parse().map_err(io::Error::other)?), region: None })
}
