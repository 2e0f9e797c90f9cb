"""The only code that knows what earlier versions have stored: in state folders, in recorded runs, and on servers."""
