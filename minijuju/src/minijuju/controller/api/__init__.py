"""The controller's API methods, by subject. `controller.Controller` combines them."""
