//! Encodings of services and virtual IPs.

use core::net::Ipv4Addr;

use kelson_model::address_range::AddressRange;
use kelson_model::discovery::ScopedName;
use kelson_model::request::SetVirtualIpRange;

use super::error::CodecError;
use super::reader::Reader;
use super::schema::Form;
use super::writer::Writer;
use crate::record::{AddressPool, ServiceRecord, SubsetRecord};

form!(ScopedName { namespace, name });
form!(ServiceRecord {
    workload,
    address,
    subsets
});
form!(SubsetRecord {
    slots,
    includes_unready,
    address
});
form!(AddressPool { range, next });
form!(SetVirtualIpRange { range });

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
