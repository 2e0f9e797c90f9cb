"""What servers of earlier versions need. A module ``rNN_*`` dates from revision NN."""
