"""The tests of each package, in folders that mirror corolistener/. tables/ has truth tables of the core."""
