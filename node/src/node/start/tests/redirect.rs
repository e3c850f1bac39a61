//! Tests the port to which clients are redirected.

use super::*;

#[test]
fn redirect_port_defaults_to_https_listener() {
    let home = Home::new(&[]);
    let mut config = home.config("node-1", &[]);
    let port = |config: &NodeConfig| settings(config, 0).https_port;
    assert_eq!(port(&config), None);
    config.ingress.https = Some(("127.0.0.1:8443".parse().unwrap(), Some(home.path("tls"))));
    assert_eq!(port(&config), Some(8443));
    config.ingress.redirect_port = Some(9443);
    assert_eq!(port(&config), Some(9443));
    config.ingress.redirect_port = Some(443);
    assert_eq!(port(&config), None, "it need not be said");
}
