"""Who may use which keys: the policy for etcd's users, roles and trusted client certificates.

`plan.plan_access` is the entry point. It runs on the Juju leader, in these steps:

1. `admission` accepts or rejects each request on the `etcd-client` endpoint.
2. `trust` decides which client certificates the members trust, and when they restart for it.
3. `accounts` derives the users that should exist, and the changes that etcd needs to have them.

A request is answered only when authentication is on, its user exists, and every member trusts its
certificate. Authentication always comes before trust: without it, any trusted certificate can read
every key.
"""
