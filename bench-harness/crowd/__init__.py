"""The list of clients in a crowd: its speed, its pauses and its memory."""
