"""Rules for upgrading and downgrading etcd."""
