"""Each test plays the tasks of one page of the manual, and compares their outputs with the page."""
