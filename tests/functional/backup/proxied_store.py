"""Connect to a bucket through `store_proxy`."""

import backup_parts as parts
import store_proxy

from backup.remote import rclone


def reach(odd: store_proxy.StoreProxy, bucket: str, **changes: str) -> rclone.Remote:
    return rclone.Remote(parts.s3_settings(bucket, odd.port, odd.ca, **changes))
