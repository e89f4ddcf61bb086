options:
  word:
    type: string
    default: ""
    description: The word to send to the related application
