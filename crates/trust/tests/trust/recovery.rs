//! Recovery epochs in handshakes, and the encrypted keys of a backup.

use kelson_model::access::Role;
use kelson_trust::{
    AgeKey, BackupIdentity, BackupKeys, BackupRecipients, Identity, Keyring, ListenerLimits,
    NODE_CERT_LIFETIME,
};
use tokio::io::AsyncReadExt as _;

use crate::stage::{DEADLINE, Stage, authority, client, identity, issue, now};

#[tokio::test]
async fn a_newer_epoch_ends_and_prevents_connections_with_older_members() {
    let ca = authority();
    let recovered = Identity {
        epoch: 7,
        ..identity(Role::Member, "mbr_2")
    };
    let recovered = ca
        .issue(&recovered, &[], now(), NODE_CERT_LIFETIME)
        .unwrap();
    let mut new = Stage::new(&recovered, &ca.bundle().unwrap(), ListenerLimits::default()).await;
    let old = Stage::of(&ca).await;

    let member = client(&ca, Some(&issue(&ca, Role::Member, "mbr_3")));
    assert!(new.reach(member.clone()).await.is_err() && !new.has_new_client());
    assert_eq!(member.fence().get(), 7);

    let agent = client(&ca, Some(&issue(&ca, Role::Agent, "agt_1")));
    let mut open = old.reach(agent.clone()).await.unwrap();
    new.reach(agent.clone()).await.unwrap();
    assert!(
        tokio::time::timeout(DEADLINE, open.read_u8())
            .await
            .unwrap()
            .is_err()
    );
    assert!(old.reach(agent).await.unwrap_err().contains("superseded"));
}

#[test]
fn a_passphrase_decrypts_the_keys_however_an_editor_saved_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let with = |text: &str| {
        std::fs::write(&file, text).unwrap();
        file.path()
    };
    for bad in [
        "",
        "short",
        "sept grands mâts",
        "the first line\nand a second",
        "u\0t\0f\0-\0s\0i\0x\0",
    ] {
        assert!(
            BackupRecipients::from_passphrase_file(with(bad)).is_err(),
            "{bad:?}"
        );
    }
    let mut keyring = Keyring::default();
    keyring.add(AgeKey::generate());
    let keys = BackupKeys { keyring, ca: None };
    let recipients = BackupRecipients::from_passphrase_file(with("seven tall masts")).unwrap();
    let encrypted = keys.encrypt(&recipients).unwrap();
    let decrypt = |text| {
        let identity = BackupIdentity::from_passphrase_file(with(text)).unwrap();
        BackupKeys::decrypt(encrypted.as_bytes(), &identity)
    };
    assert_eq!(
        decrypt("\u{feff}seven tall masts \r\n\r\n")
            .unwrap()
            .keyring
            .keys(),
        keys.keyring.keys()
    );
    assert!(
        decrypt("eight tall masts")
            .unwrap_err()
            .to_string()
            .contains("does not match")
    );
}
