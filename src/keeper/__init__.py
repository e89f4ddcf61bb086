"""The service that runs on every unit and works between hooks."""
