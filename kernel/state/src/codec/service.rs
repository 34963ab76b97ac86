//! Encodings of services, virtual IPs and the task network.

use core::net::Ipv4Addr;

use kelson_model::address_range::AddressRange;
use kelson_model::discovery::ScopedName;
use kelson_model::roles::Election;
use kelson_model::task_network::{Block, Encryption, NetworkSettings};

use crate::encoding::{CodecError, Form, Reader, Writer};
use crate::record::{AddressPool, BlockLease, ServiceRecord, SubsetRecord, TaskNetwork};

form!(ScopedName { namespace, name });
form!(ServiceRecord {
    workload,
    address,
    subsets,
    aliases since 4,
});
form!(SubsetRecord {
    slots,
    includes_unready,
    address,
    election since 4,
});
form!(Election {
    prefers_followers,
    candidates,
    primary,
    epoch,
    followers
});
form!(AddressPool { range, next });
form!(TaskNetwork {
    settings,
    id,
    next_block
});
form!(NetworkSettings {
    task_addresses,
    range,
    tunnel_port,
    encryption,
    mtu
});
form!(BlockLease { blocks, last });
numbers!(Encryption, "encryption" { 0 = None, 1 = WireGuard });

impl Form for Block {
    fn put(&self, to: &mut Writer) {
        self.parts().0.put(to);
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        let first = Form::take(from)?;
        let block = Some(Self::of(first)).filter(|it| it.parts().0 == first);
        block.ok_or(CodecError::Value("the first address of a block"))
    }
}

impl Form for Ipv4Addr {
    fn put(&self, to: &mut Writer) {
        self.to_bits().put(to);
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        Form::take(from).map(Self::from_bits)
    }
}

impl Form for AddressRange {
    fn put(&self, to: &mut Writer) {
        to.name(&self.to_string());
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        from.name()?
            .parse()
            .map_err(|_| CodecError::Value("an address range"))
    }
}
