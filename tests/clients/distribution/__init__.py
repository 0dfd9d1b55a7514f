"""The area `packaging`: packages, image, chart, book and scripts. A folder of that name would hide PyPI's package."""
