"""The exception for errors that are shown to the user."""


class JujuError(Exception):
    """An error that the command line prints as `ERROR <text>` before it exits with `code`."""

    def __init__(self, text: str, code: int = 1) -> None:
        super().__init__(text)
        self.text = text
        self.code = code
