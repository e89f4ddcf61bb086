"""Access to remote storage through rclone."""
