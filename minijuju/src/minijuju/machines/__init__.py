"""The machine image, the containers that run it, and the threads that supervise them."""
