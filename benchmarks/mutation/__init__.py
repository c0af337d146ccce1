"""Mutation testing: injects bugs into the code and reports which tests detect them."""
