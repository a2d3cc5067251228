"""What every client of the bucket needs: calls that are repeated, asked again elsewhere, and judged for damage."""
