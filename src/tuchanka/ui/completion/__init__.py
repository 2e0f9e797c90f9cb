"""What a shell offers while a command is typed. It is asked at every key, so it imports next to nothing."""
