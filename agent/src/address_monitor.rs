//! Raises a condition while no interface of this node has the address that its tasks advertise.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use kelson_model::node_health::{ConditionKind, NodeCondition};

use crate::conditions::Conditions;

const INTERVAL: Duration = Duration::from_secs(5);

/// Checks the address periodically, because DHCP can replace it at any time.
pub(crate) async fn monitor(address: IpAddr, conditions: Conditions) -> Infallible {
    loop {
        match check(address) {
            Some(condition) => conditions.raise(condition),
            None => conditions.clear(ConditionKind::AddressLost),
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Binds as a task would. Other errors, such as a lack of descriptors, say nothing of the address.
fn check(address: IpAddr) -> Option<NodeCondition> {
    let error = UdpSocket::bind((address, 0)).err()?;
    (error.kind() == ErrorKind::AddrNotAvailable).then(|| NodeCondition {
        kind: ConditionKind::AddressLost,
        reason: "NotAssigned".to_owned(),
        message: format!("its tasks use {address}, which none of its interfaces has"),
        remedy: "restore that address, or drain the node and restart its agent with --address and \
                 the new one"
            .to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_of_no_interface_is_lost() {
        assert_eq!(check([127, 0, 0, 1].into()), None);
        // Reserved for documentation. Binding sends no packet.
        let lost = check([203, 0, 113, 77].into());
        assert!(lost.is_some_and(|it| it.message.contains("203.0.113.77")));
    }
}
